//! Tests of process tasks with images, which Docker builds. Its containers are the reference.

mod confinement;
mod docker_type;
mod engine_presence;
mod habits;
mod layers;
mod pulls;
mod registries;
mod running;
mod scripted;
mod user_namespace;

use crate::common::{TestEnv, read, test_image};
use std::{fs, path::Path, process::Command};
use tepui_containerizer::{
    ContainerEvent, ContainerSpec, ContainerizerKind,
    images::{ImageConfig, ImageSource},
};
use tepui_model::wire;

/// Runs a script on the host, and returns its output.
fn sh(dir: &Path, script: &str) -> String {
    let output = Command::new("sh")
        .args(["-ec", script])
        .current_dir(dir)
        .output()
        .unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn with_registries() -> TestEnv {
    TestEnv::with_config(|config| {
        config.images = Some(ImageConfig::new(config.runtime_dir.with_file_name("store")));
    })
    .await
}

/// Returns a containerizer that reads archives from its work directory.
async fn with_archives() -> TestEnv {
    TestEnv::with_config(|config| {
        let dir = config.runtime_dir.parent().unwrap();
        config.images = Some(ImageConfig {
            source: Some(ImageSource::Directory(dir.to_owned())),
            ..ImageConfig::new(dir.join("store"))
        });
    })
    .await
}

/// An image in the engine, and in the archive `<name>.tar` in the work directory.
struct BuiltImage(String);

impl BuiltImage {
    /// Applies the `steps` of a Dockerfile to the test image.
    fn new(env: &TestEnv, steps: &str) -> BuiltImage {
        let (dir, name) = (
            env.work_dir.path(),
            format!("image-{}", uuid::Uuid::new_v4()),
        );
        fs::create_dir_all(dir.join("context")).unwrap();
        let dockerfile = format!("FROM {}\n{steps}", test_image());
        fs::write(dir.join("context/Dockerfile"), dockerfile).unwrap();
        let build = format!("docker build -q --no-cache --network none -t {name} context");
        sh(dir, &format!("{build}; docker save -o {name}.tar {name}"));
        BuiltImage(name)
    }
}

impl Drop for BuiltImage {
    fn drop(&mut self) {
        let _ = Command::new("docker").args(["rmi", &self.0]).output();
    }
}

fn spec(env: &TestEnv, image: &str, command: &str) -> ContainerSpec {
    let id = uuid::Uuid::new_v4().to_string();
    let mut spec = env.spec(ContainerizerKind::Process, &id, command);
    container(&mut spec).r#type = wire::container_info::Type::Mesos as i32;
    image_info(&mut spec).docker.get_or_insert_default().name = image.into();
    spec
}

fn container(spec: &mut ContainerSpec) -> &mut wire::ContainerInfo {
    spec.container.get_or_insert_default()
}

fn image_info(spec: &mut ContainerSpec) -> &mut wire::Image {
    container(spec)
        .mesos
        .get_or_insert_default()
        .image
        .get_or_insert_default()
}

fn secret(text: &str) -> wire::Secret {
    let data = text.as_bytes().to_vec().into();
    wire::Secret {
        value: Some(wire::secret::Value { data }),
        ..Default::default()
    }
}

/// Runs and removes a container, which must succeed, and returns its output.
async fn output(env: &mut TestEnv, spec: &ContainerSpec) -> String {
    let end = env.run(spec).await;
    assert!(
        end.exit.is_success(),
        "{end:?}: {}",
        read(spec.sandbox.join("stderr"))
    );
    env.containerizer.remove(&spec.container_id).await.unwrap();
    read(spec.sandbox.join("stdout"))
}

async fn assert_refused(env: &mut TestEnv, spec: &ContainerSpec, reason: &str) {
    env.containerizer.launch(spec.clone()).await.unwrap();
    match env.next_event().await {
        ContainerEvent::LaunchFailed { message, .. } if message.contains(reason) => {}
        other => panic!("expected {reason:?}, got {other:?}"),
    }
}

/// Counts the entries of a directory of the store.
fn stored(env: &TestEnv, dir: &str) -> usize {
    fs::read_dir(env.work_dir.path().join("store").join(dir))
        .unwrap()
        .count()
}

async fn prune(env: &TestEnv, excluded: &[String]) {
    env.containerizer
        .prune_image_store(excluded, async || false)
        .await
        .unwrap();
}
