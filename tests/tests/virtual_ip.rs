//! Two balancers with the real HAProxy and keepalived. Needs root: `make test-discovery` runs it.

use anyhow::Result;
use rustix::process::{Signal, kill_process};
use tepui_tests::virtual_ip::BalancerPair;

#[test]
fn the_virtual_ip_follows_the_living_balancer_and_is_never_left_behind() -> Result<()> {
    let mut pair = BalancerPair::start()?;
    println!("takeover after {:?}", pair.measure_takeover()?);
    println!("from a stale one {:?}", pair.measure_stale_takeover()?);

    // Stopped first, so that no process of keepalived can release the address itself.
    let killed = pair.keepalived_pids(0)?;
    assert!(!killed.is_empty());
    for signal in [Signal::STOP, Signal::KILL] {
        for pid in &killed {
            // The balancer kills the others once the first is gone.
            let _ = kill_process(*pid, signal);
        }
    }
    pair.wait_for_holder(1)?;
    // A new keepalived takes the address back.
    pair.wait_for_holder(0)?;

    assert!(pair.stop(0, Signal::TERM)?.success());
    assert!(!pair.holds_address(0)?);
    assert_eq!(pair.keepalived_pids(0)?, []);
    pair.wait_for_holder(1)?;

    pair.stop(1, Signal::KILL)?;
    pair.wait_until("keepalived has ended with its balancer", || {
        Ok(pair.keepalived_pids(1)?.is_empty())
    })?;
    assert!(!pair.holds_address(1)?);
    Ok(())
}
