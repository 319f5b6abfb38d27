//! Runs a test in network and mount namespaces of its own, so that the host's interfaces and
//! firewall do not change.

use crate::common::{eventually, shim_path, test_image};
use rustix::{
    process::{Pid, Signal, kill_process},
    thread::{UnshareFlags, unshare_unsafe},
};
use std::process::{Child, Command};

/// Runs a shell command that must succeed, and returns its output.
pub fn sh(command: &str) -> String {
    let output = Command::new("sh").args(["-ec", command]).output();
    let output = output.expect("run sh");
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Runs `test` on a thread in new namespaces, which its threads and processes inherit. `/run` is
/// empty there, so the host's Docker engine is out of reach.
#[allow(unsafe_code)]
pub fn run_isolated(test: impl AsyncFnOnce() + Send + 'static) {
    shim_path();
    test_image();
    let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts");
    sh(&format!(
        "test -x /usr/lib/cni/bridge || {scripts}/packages.sh containernetworking-plugins"
    ));
    let thread = std::thread::spawn(|| {
        // SAFETY: the flags do not affect file descriptors.
        let unshared = unsafe { unshare_unsafe(UnshareFlags::NEWNET | UnshareFlags::NEWNS) };
        unshared.expect("these tests need root");
        sh("mount --make-rslave /; mount -t tmpfs -o mode=755 tmpfs /run; ip link set lo up");
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().expect("a runtime");
        runtime.block_on(test());
    });
    thread.join().expect("the test passes");
}

/// A Docker engine with the test image, inside [`run_isolated`]. Stopped on drop.
pub struct PrivateEngine(Child);

impl PrivateEngine {
    pub async fn start() -> PrivateEngine {
        let command = "echo {} >/run/daemon.json; exec dockerd --config-file=/run/daemon.json \
                       --data-root=/run/data --storage-driver=vfs --ip-forward=false \
                       >/run/dockerd.log 2>&1";
        let engine = Command::new("sh").args(["-c", command]).spawn();
        let engine = PrivateEngine(engine.expect("run dockerd"));
        let is_ready = || sh("cat /run/dockerd.log || true").contains("API listen on");
        eventually("the engine listens", is_ready).await;
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/test-image.sh");
        sh(script);
        engine
    }
}

impl Drop for PrivateEngine {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}
