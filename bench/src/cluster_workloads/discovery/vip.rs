//! The part `vip`: how long a virtual IP is silent when the balancer that holds it is cut off.

use crate::cluster_workloads::external::find_program;
use crate::harness::measurement::Measurement;
use anyhow::{Result, ensure};
use tepui_test_support::virtual_ip::BalancerPair;

pub(super) const TAKEOVER: &str = "takeover of the virtual IP";

pub(super) fn run(measure: &mut Measurement) -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "network namespaces need root"
    );
    for program in ["haproxy", "keepalived", "ip"] {
        find_program(program)?;
    }
    let pair = BalancerPair::start()?;
    measure.begin_phase("cutting a balancer off", measure.number("takeovers"));
    for _ in 0..measure.number("takeovers") {
        measure.record_duration(TAKEOVER, pair.measure_takeover()?);
        ensure!(measure.finish_step(), "interrupted");
    }
    Ok(())
}
