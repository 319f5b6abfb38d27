//! Whether an agent has a Docker engine, and what a launch leaves behind if it has none.

use super::*;
use tepui_containerizer::AgentRuntimes;

/// Returns a containerizer for which Docker is optional, and whose socket does not exist.
async fn without_engine() -> TestEnv {
    TestEnv::with_config(|config| {
        let docker = config.docker.as_mut().unwrap();
        docker.socket = config.runtime_dir.with_file_name("docker.sock");
        docker.is_optional = true;
    })
    .await
}

async fn restart_with_native_images(env: &mut TestEnv) {
    env.config.images = Some(ImageConfig::new(env.work_dir.path().join("store")));
    env.restart().await;
}

/// Writes the record of a Docker container, as an agent does before its launch.
fn write_record(env: &TestEnv, id: &str) -> std::path::PathBuf {
    let spec = env.spec(ContainerizerKind::Docker, id, "true");
    let dir = env.config.runtime_dir.join(&spec.container_id);
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("launch.json"), serde_json::to_vec(&spec).unwrap()).unwrap();
    dir
}

#[tokio::test]
async fn launch_that_reached_no_engine_leaves_nothing() {
    let mut env = without_engine().await;
    let task = env.spec(ContainerizerKind::Docker, "first-try", "true");
    assert_refused(&mut env, &task, "docker.sock").await;
    assert!(env.containerizer.containers().is_empty());
    assert!(!env.config.runtime_dir.join(&task.container_id).exists());
    env.restart().await;
    assert!(!env.containerizer.expects_engine());
}

#[tokio::test]
async fn record_of_such_a_launch_from_an_earlier_release_is_deleted() {
    let mut env = without_engine().await;
    let record = write_record(&env, "left");
    restart_with_native_images(&mut env).await;
    assert_eq!(env.containerizer.runtimes(), AgentRuntimes::Native);
    assert!(!env.containerizer.expects_engine() && !record.exists());
}

#[tokio::test]
async fn engine_that_has_started_a_container_is_waited_for() {
    let mut env = without_engine().await;
    let record = write_record(&env, "running");
    fs::write(record.join("started"), r#"{"started_ms": 1}"#).unwrap();
    restart_with_native_images(&mut env).await;
    assert_eq!(env.containerizer.runtimes(), AgentRuntimes::Both);
    assert!(env.containerizer.expects_engine() && record.exists());
}

#[tokio::test]
async fn engine_that_is_down_still_counts_after_it_has_deleted_its_socket() {
    let mut env = without_engine().await;
    let socket = env.work_dir.path().join("docker.sock");
    drop(std::os::unix::net::UnixListener::bind(&socket).unwrap());
    restart_with_native_images(&mut env).await;
    assert_eq!(env.containerizer.runtimes(), AgentRuntimes::Both);
    fs::remove_file(socket).unwrap();
    env.restart().await;
    assert_eq!(env.containerizer.runtimes(), AgentRuntimes::Both);
    assert!(env.containerizer.expects_engine());
}
