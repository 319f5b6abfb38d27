//! Tests of secret volumes.

use crate::common::{TestEnv, eventually, read};
use std::{path::Path, process::Command};
use tepui_config_file::{Envelope, volume_path};
use tepui_containerizer::{ContainerSpec, ContainerizerKind, StartedContainer};
use tepui_model::wire::{self, Secret, secret, volume};

const SECRET_VALUE: &str = "hush-8c41";

fn add_secret_volume(spec: &mut ContainerSpec, path: &str) {
    add_volume(spec, path, SECRET_VALUE.into(), volume::Mode::Ro);
}

/// Adds a configuration file that renders to the secret.
fn add_template(spec: &mut ContainerSpec, path: &str) {
    let envelope = Envelope {
        content: "{{ secrets.key }}".into(),
        template: true,
        secrets: [("key".into(), SECRET_VALUE.into())].into(),
    };
    add_volume(
        spec,
        &volume_path(path),
        envelope.encode(),
        volume::Mode::Rw,
    );
}

fn add_volume(spec: &mut ContainerSpec, path: &str, data: Vec<u8>, mode: volume::Mode) {
    let source = volume::Source {
        r#type: Some(volume::source::Type::Secret as i32),
        secret: Some(Secret {
            r#type: Some(secret::Type::Value as i32),
            value: Some(secret::Value { data: data.into() }),
            ..Default::default()
        }),
        ..Default::default()
    };
    let container = spec.container.get_or_insert_with(|| wire::ContainerInfo {
        r#type: wire::container_info::Type::Mesos as i32,
        ..Default::default()
    });
    container.volumes.push(wire::Volume {
        container_path: path.into(),
        mode: mode as i32,
        source: Some(source),
        ..Default::default()
    });
}

/// Returns whether any file under `dir` contains the secret.
fn contains_secret(dir: impl AsRef<Path>) -> bool {
    let status = Command::new("grep")
        .args(["-rqs", SECRET_VALUE])
        .arg(dir.as_ref())
        .status();
    status.expect("run grep").success()
}

/// Runs a task that prints its secret and keeps running. Checks that the secret is only on tmpfs
/// and is deleted with the container.
async fn run_and_check_for_leaks(
    env: &mut TestEnv,
    spec: &ContainerSpec,
) -> (String, StartedContainer) {
    let started = env.launch(spec).await;
    let output = spec.sandbox.join("stdout");
    eventually("the task prints the secret", || {
        read(&output).ends_with('\n')
    })
    .await;
    let printed = read(&output);
    std::fs::write(&output, "").expect("write");
    assert!(
        !contains_secret(env.work_dir.path()),
        "the secret is on disk"
    );
    let has_namespaces = env.config.process.as_ref().is_some_and(|it| it.namespaces);
    let kind = if has_namespaces {
        "secrets"
    } else {
        "linked-secrets"
    };
    let dir_name = format!("tepui-{kind}-{}", env.config.owner);
    let in_memory = || {
        ["/run", "/dev/shm"]
            .iter()
            .any(|it| contains_secret(Path::new(it).join(&dir_name)))
    };
    assert!(in_memory(), "the secret is not on tmpfs");
    env.containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
    env.wait_exited().await;
    for mount_point in ["/run", "/dev/shm"] {
        let secrets_dir = Path::new(mount_point).join(&dir_name);
        assert!(
            !secrets_dir.exists(),
            "{} outlives its container",
            secrets_dir.display()
        );
    }
    (printed, started)
}

#[tokio::test]
async fn process_task_reads_its_secret() {
    let mut env = TestEnv::new().await;
    let command = "echo $(cat keys/db) $(stat -c %a:%U keys/db); sleep 1000";
    let mut spec = env.spec(ContainerizerKind::Process, "secret", command);
    spec.user = Some("nobody".into());
    add_secret_volume(&mut spec, "keys/db");
    let (printed, _) = run_and_check_for_leaks(&mut env, &spec).await;
    assert_eq!(printed, format!("{SECRET_VALUE} 400:nobody\n"));
}

#[tokio::test]
async fn docker_task_reads_its_secret_and_inspect_omits_it() {
    let mut env = TestEnv::new().await;
    let command = "echo $(cat /keys/db) $(cat keys/db); sleep 1000";
    let mut spec = env.spec(ContainerizerKind::Docker, "secret", command);
    add_secret_volume(&mut spec, "/keys/db");
    add_secret_volume(&mut spec, "keys/db");
    let (printed, started) = run_and_check_for_leaks(&mut env, &spec).await;
    assert_eq!(printed, format!("{SECRET_VALUE} {SECRET_VALUE}\n"));
    assert!(
        !started
            .inspect
            .expect("inspect output")
            .contains(SECRET_VALUE)
    );
}

#[tokio::test]
async fn file_is_linked_for_its_user_without_mount_namespaces() {
    let mut env = TestEnv::with_config(|config| {
        config
            .process
            .iter_mut()
            .for_each(|it| it.namespaces = false);
    })
    .await;
    let command = "echo $(cat conf/a) $(stat -Lc %a:%U conf/a); sleep 1000";
    let mut spec = env.spec(ContainerizerKind::Process, "linked", command);
    spec.user = Some("nobody".into());
    add_template(&mut spec, "conf/a");
    let (printed, _) = run_and_check_for_leaks(&mut env, &spec).await;
    assert_eq!(printed, format!("{SECRET_VALUE} 600:nobody\n"));
}

#[tokio::test]
async fn file_can_be_in_a_persistent_volume() {
    let mut env = TestEnv::new().await;
    let command = "echo $(cat data/conf/a); sleep 1000";
    let mut spec = env.spec(ContainerizerKind::Process, "nested", command);
    let dir = env.work_dir.path().join("volume");
    std::fs::create_dir(&dir).expect("create");
    spec.volumes.push((dir, "data".into(), false));
    add_template(&mut spec, "data/conf/a");
    let (printed, _) = run_and_check_for_leaks(&mut env, &spec).await;
    assert_eq!(printed, format!("{SECRET_VALUE}\n"));
}

#[tokio::test]
async fn ordinary_secret_is_never_read_as_an_envelope() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Process, "lookalike", "cat key");
    let value = r#"{"content":"{{ 1 }}","template":true,"secrets":{}}"#;
    add_volume(&mut spec, "key", value.into(), volume::Mode::Ro);
    add_template(&mut spec, "other");
    env.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), value);
}

/// Any user can create directories and symlinks in `/dev/shm`, and a task knows the name of its
/// agent's directory there.
#[tokio::test]
async fn squatting_on_the_secrets_dir_is_harmless() {
    let mut env = TestEnv::new().await;
    let victim = env.work_dir.path().join("victim");
    std::fs::create_dir_all(victim.join("gone/deep")).expect("create");
    let secrets_dir = Path::new("/dev/shm").join(format!("tepui-secrets-{}", env.config.owner));
    std::os::unix::fs::symlink(&victim, &secrets_dir).expect("link");
    // After a restart, the agent looks for leftover secrets of terminated containers.
    env.restart().await;
    let mut spec = env.spec(ContainerizerKind::Process, "gone", "true");
    spec.container_id = "gone".into();
    env.run(&spec).await;
    assert!(victim.join("gone/deep").exists());
    std::fs::remove_file(&secrets_dir).expect("remove");

    // Another user's directory of that name does not keep a task from getting its secrets.
    std::fs::create_dir(&secrets_dir).expect("create");
    std::os::unix::fs::chown(&secrets_dir, Some(65_534), Some(65_534)).expect("chown");
    let mut spec = env.spec(ContainerizerKind::Process, "secret", "cat key");
    add_secret_volume(&mut spec, "key");
    env.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), SECRET_VALUE);
    let renamed = secrets_dir.with_extension(format!("not-ours-{}", spec.container_id));
    for dir in [secrets_dir, renamed] {
        let _ = std::fs::remove_dir(dir);
    }
}
