//! GPUs that were only detected hide nothing else of their agent.

use crate::support::room::RoomCluster;

#[test]
fn framework_without_the_capability_gets_the_rest_of_the_agent() {
    for (capability, cpus) in [("", 0), (",TEPUI_DETECTED_GPUS", 4)] {
        let mut cluster = RoomCluster::new(0);
        cluster.run(&format!(
            "agent a0 res=cpus:4;gpus:1 caps=MULTI_ROLE{capability}"
        ));
        let framework = cluster.subscribe("");
        assert_eq!(cluster.offered(framework), cpus);
        assert!(
            cluster
                .master
                .offers
                .values()
                .all(|it| it.resources.gpus().is_none())
        );
    }
}
