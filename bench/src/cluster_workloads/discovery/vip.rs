//! The part `vip`: how long a virtual IP is silent when the balancer that holds it is cut off.

// The end-to-end tests use more of it.
#[allow(dead_code, unreachable_pub)]
#[path = "../../../../tests/src/virtual_ip.rs"]
mod namespaces;

use crate::cluster_workloads::external::find_program;
use crate::{cluster::binary_path, harness::measurement::Measurement};
use anyhow::{Context as _, Result, ensure};
use namespaces::BalancerPair;

pub(super) const TAKEOVER: &str = "takeover of the virtual IP";

pub(super) fn run(measure: &mut Measurement) -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "network namespaces need root"
    );
    for program in ["haproxy", "keepalived", "ip"] {
        find_program(program)?;
    }
    let tepui = binary_path("tepui")?;
    let pair = BalancerPair::start(tepui.parent().context("tepui is in no directory")?)?;
    measure.begin_phase("cutting a balancer off", measure.number("takeovers"));
    for _ in 0..measure.number("takeovers") {
        measure.record_duration(TAKEOVER, pair.measure_takeover()?);
        ensure!(measure.finish_step(), "interrupted");
    }
    Ok(())
}
