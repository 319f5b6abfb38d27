//! Tests of the freeze in which a volume is backed up.

use crate::common::{TestEnv, eventually};
use std::{fs::File, time::Duration};
use tepui_containerizer::ContainerizerKind;

/// Its child waits between `vfork` and `exec` until the FIFO `gate` has a writer.
const SLOW_SPAWN: &str = r#"mkfifo gate; exec python3 -c '
import os
announce = (os.POSIX_SPAWN_OPEN, 8, "forked", os.O_CREAT, 0o600)
wait = (os.POSIX_SPAWN_OPEN, 9, "gate", os.O_RDONLY, 0)
os.posix_spawnp("sleep", ["sleep", "999"], os.environ, file_actions=[announce, wait])
os.wait()'"#;

#[tokio::test]
async fn a_task_that_is_starting_a_program_can_be_frozen() {
    let mut env = TestEnv::new().await;
    let spec = env.spec(ContainerizerKind::Process, "spawner", SLOW_SPAWN);
    env.launch(&spec).await;
    eventually("the child waits", || spec.sandbox.join("forked").exists()).await;

    let ids = [spec.container_id.clone()];
    let open_gate = async {
        let gate = spec.sandbox.join("gate");
        File::options().read(true).write(true).open(gate)
    };
    // The freeze comes first, so it finds the child before its `exec`.
    let (frozen, gate) = tokio::join!(biased; env.containerizer.freeze(&ids), open_gate);
    gate.expect("open the gate");
    drop(frozen.expect("freeze"));

    let killed = env.containerizer.kill(&ids[0], Some(Duration::ZERO));
    killed.await.expect("kill");
    assert!(env.wait_exited().await.killed);
}
