//! The built-in schedulers learn whether better offers may follow.

use crate::support::room::RoomCluster;
use std::time::Duration;

const JOBS: usize = 0;
const SERVICES: usize = 1;

/// Subscribes the service scheduler, and returns whether its offers state the number of agents.
fn is_told_of_more_room(cluster: &mut RoomCluster) -> bool {
    let first = (cluster.master).run("subscribe c1 label=tepui.gateway:services");
    let later = cluster.master.advance(Duration::from_millis(30));
    format!("{first:?} {later:?}").contains(r#"\"agents\":1"#)
}

#[test]
fn agent_counts_as_offered_only_if_no_other_framework_holds_a_part() {
    for (is_rest_declined, cpus) in [(true, 4), (false, 1)] {
        let mut cluster = RoomCluster::new(1);
        cluster.subscribe("");
        cluster.launch(JOBS, 0, 1);
        cluster.wait(2);
        cluster.call(JOBS, "suppress", "");
        cluster.end(0);
        if is_rest_declined {
            cluster.decline(JOBS);
        }
        let is_told = is_told_of_more_room(&mut cluster);
        assert_eq!(cluster.offered(SERVICES), cpus);
        assert_eq!(is_told, !is_rest_declined);
    }
}
