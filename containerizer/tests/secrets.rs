//! Volumes that are secrets.

mod common;

use std::{path::Path, process::Command};
use tepui_containerizer::{ContainerSpec, Kind, Started};
use tepui_model::wire::{self, Secret, secret, volume};
use common::{World, eventually, read};

const VALUE: &str = "hush-8c41";

fn with_secret(spec: &mut ContainerSpec, path: &str) {
    let source = volume::Source {
        r#type: Some(volume::source::Type::Secret as i32),
        secret: Some(Secret {
            r#type: Some(secret::Type::Value as i32),
            value: Some(secret::Value { data: VALUE.into() }),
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
        mode: volume::Mode::Ro as i32,
        source: Some(source),
        ..Default::default()
    });
}

/// Whether any file of a folder has the secret.
fn is_in(folder: impl AsRef<Path>) -> bool {
    let found = Command::new("grep")
        .args(["-rqs", VALUE])
        .arg(folder.as_ref())
        .status();
    found.expect("grep runs").success()
}

/// Runs a task that prints its secret and stays, and looks who else could read it.
async fn reads(world: &mut World, spec: &ContainerSpec) -> (String, Started) {
    let started = world.launch(spec).await;
    let output = spec.sandbox.join("stdout");
    eventually("the task reads it", || read(&output).ends_with('\n')).await;
    let said = read(&output);
    std::fs::write(&output, "").expect("write");
    assert!(!is_in(world.work.path()), "it is on the disk");
    let folder = format!("tepui-secrets-{}", world.config.owner);
    let in_memory = || {
        ["/run", "/dev/shm"]
            .iter()
            .any(|it| is_in(Path::new(it).join(&folder)))
    };
    assert!(in_memory(), "it is nowhere in memory");
    world
        .containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
    world.exited().await;
    for place in ["/run", "/dev/shm"] {
        let left = Path::new(place).join(&folder);
        assert!(!left.exists(), "{} outlives its container", left.display());
    }
    (said, started)
}

#[tokio::test]
async fn a_process_reads_its_secret() {
    let mut world = World::new().await;
    let command = "echo $(cat keys/db) $(stat -c %a:%U keys/db); sleep 1000";
    let mut spec = world.spec(Kind::Process, "secret", command);
    spec.user = Some("nobody".into());
    with_secret(&mut spec, "keys/db");
    let (said, _) = reads(&mut world, &spec).await;
    assert_eq!(said, format!("{VALUE} 400:nobody\n"));
}

#[tokio::test]
async fn a_container_reads_its_secret_and_the_engine_does_not_tell_it() {
    let mut world = World::new().await;
    let command = "echo $(cat /keys/db) $(cat keys/db); sleep 1000";
    let mut spec = world.spec(Kind::Docker, "secret", command);
    with_secret(&mut spec, "/keys/db");
    with_secret(&mut spec, "keys/db");
    let (said, started) = reads(&mut world, &spec).await;
    assert_eq!(said, format!("{VALUE} {VALUE}\n"));
    assert!(!started.inspect.expect("what it says").contains(VALUE));
}

/// Everybody may make folders and links in `/dev/shm`, and a task knows its agent's name there.
#[tokio::test]
async fn whoever_is_first_at_their_place_leads_the_agent_nowhere() {
    let mut world = World::new().await;
    let victim = world.work.path().join("victim");
    std::fs::create_dir_all(victim.join("gone/deep")).expect("create");
    let place = Path::new("/dev/shm").join(format!("tepui-secrets-{}", world.config.owner));
    std::os::unix::fs::symlink(&victim, &place).expect("link");
    // It looks for what is left of containers that have ended.
    world.restart().await;
    let mut spec = world.spec(Kind::Process, "gone", "true");
    spec.container_id = "gone".into();
    world.run(&spec).await;
    assert!(victim.join("gone/deep").exists());
    std::fs::remove_file(&place).expect("remove");

    // A folder of somebody else's keeps no task from its secrets.
    std::fs::create_dir(&place).expect("create");
    std::os::unix::fs::chown(&place, Some(65_534), Some(65_534)).expect("chown");
    let mut spec = world.spec(Kind::Process, "secret", "cat key");
    with_secret(&mut spec, "key");
    world.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), VALUE);
    let aside = place.with_extension(format!("not-ours-{}", spec.container_id));
    for left in [place, aside] {
        let _ = std::fs::remove_dir(left);
    }
}
