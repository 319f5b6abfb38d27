//! Frameworks that are slow, collect offers or hang, beside others.

use crate::support::room::RoomCluster;
use serde_json::json;

#[test]
fn framework_that_only_declines_disturbs_ever_less() {
    let mut cluster = RoomCluster::new(1);
    let [slow, decliner] = [(); 2].map(|()| cluster.subscribe(""));
    for pause in [10, 20, 40] {
        cluster.wait(pause - 1);
        assert_eq!(cluster.offered(slow), 4);
        cluster.wait(3);
        assert_eq!(cluster.offered(decliner), 4);
        cluster.call(decliner, "decline", "@m1-S0 refuse=0");
    }
}

#[test]
fn stated_demand_takes_only_the_offers_that_it_needs() {
    let mut cluster = RoomCluster::new(3);
    let [hung, services] = [(); 2].map(|()| cluster.subscribe(""));
    cluster.request(services, json!({"cpus": 1, "pending": 5}));
    cluster.wait(2);
    assert_eq!((cluster.offered(services), cluster.offered(hung)), (8, 4));
}

#[test]
fn zero_timeout_rescinds_nothing() {
    let mut cluster = RoomCluster::with_idle_offer_timeout(1, 0);
    let [hung, services] = [(); 2].map(|()| cluster.subscribe(""));
    cluster.request(services, json!({"cpus": 1, "pending": 1}));
    cluster.wait(60);
    assert_eq!(cluster.offered(hung), 4);
}

#[test]
fn collector_keeps_its_fair_share_longer_from_jobs_than_from_services() {
    for (on_drain, seconds) in [("finishes", 300), ("moves", 10)] {
        let mut cluster = RoomCluster::new(2);
        let busy = cluster.fill("");
        let collector = cluster.subscribe("");
        cluster.request(busy, json!({"cpus": 1, "pending": 9, "on_drain": on_drain}));
        cluster.wait(2);
        (0..3).for_each(|it| drop(cluster.end(it)));
        cluster.wait(seconds - 1);
        assert_eq!(cluster.offered(collector), 3);
        cluster.wait(4);
        assert_eq!(cluster.offered(busy), 3);
    }
}

#[test]
fn two_collectors_each_get_all_agents_in_turn() {
    let mut cluster = RoomCluster::new(0);
    let collectors = [(); 2].map(|()| cluster.subscribe(""));
    (0..4).for_each(|_| cluster.add_agent());
    assert_eq!(collectors.map(|it| cluster.offered(it)), [8, 8]);
    let mut seconds_with_all = [0; 2];
    for _ in 0..60 {
        cluster.wait(1);
        for it in collectors {
            seconds_with_all[it] += u32::from(cluster.offered(it) == 16);
        }
    }
    assert!(
        seconds_with_all.iter().all(|it| *it >= 8),
        "{seconds_with_all:?}"
    );
}
