//! `--zk`: masters are published where old clients look for them, and a path is one cluster's.

use crate::{config::ZooKeeper, api::context::App};
use anyhow::{Result, anyhow};
use std::{net::IpAddr, sync::Arc, time::Duration};
use tepui_server::{
    proto::{json, tepui::raft::v1::Member},
    zookeeper::{self, Claim, Claimed, Master},
};
use tokio::{sync::watch, time::timeout};

/// How long founders that were named wait for ZooKeeper: they need it for nothing.
const FOUNDERS_PATIENCE: Duration = Duration::from_secs(3);
/// How long a master alone waits at a time. Others started like it would be clusters of their
/// own, so it founds none before it has asked.
const LONE_PATIENCE: Duration = Duration::from_secs(20);

/// Claims the path for the cluster that `own` is about to found with `founders`, as `--peers` has
/// them.
///
/// # Errors
/// [`Claimed`] when it is another cluster's; anything else may be better next time.
pub(crate) async fn claim(settings: &ZooKeeper, own: &Member, founders: &[String]) -> Result<()> {
    let claim = Claim {
        cluster_id: own.store_id.clone(),
        raft_address: from_outside(own),
        is_explicit: !founders.is_empty(),
    };
    let patience = match claim.is_explicit {
        true => FOUNDERS_PATIENCE,
        false => LONE_PATIENCE,
    };
    let asked = zookeeper::claim(settings.url.clone(), settings.session_timeout, &claim);
    match timeout(patience, asked).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(claimed)) => Err(advise(claimed, &claim).into()),
        Err(_) if claim.is_explicit => {
            tracing::warn!("ZooKeeper does not answer: the cluster is founded without asking it");
            Ok(())
        }
        Err(_) => Err(anyhow!(
            "a master that is started alone founds no cluster before ZooKeeper has said that there \
             is none ({}); with --peers={} it does",
            settings.url,
            own.raft_address
        )),
    }
}

/// Whether [`claim`] would be refused now; a ZooKeeper that does not answer says nothing.
///
/// # Errors
/// The path is another cluster's.
pub(crate) async fn ask(
    settings: &ZooKeeper,
    store_id: &str,
    raft_address: &str,
    founders: &[String],
) -> Result<(), Claimed> {
    let claim = Claim {
        cluster_id: store_id.to_owned(),
        raft_address: raft_address.to_owned(),
        is_explicit: !founders.is_empty(),
    };
    let asked = zookeeper::ask(settings.url.clone(), settings.session_timeout, &claim);
    let answer = timeout(FOUNDERS_PATIENCE, asked).await.unwrap_or(Ok(()));
    answer.map_err(|claimed| advise(claimed, &claim))
}

/// Says what to do about a path that is another cluster's.
fn advise(mut claimed: Claimed, claim: &Claim) -> Claimed {
    let (own, other) = (&claim.raft_address, &claimed.raft_address);
    let mut text = format!(
        "--zk: {}. This master does not lead, or clients would be sent to either of two clusters. ",
        claimed.problem
    );
    text.push_str(&match claim.is_explicit {
        _ if own == other => "That was this one, with the state that --work_dir had: start it with \
                              that"
            .to_owned(),
        true => "Name all masters of one cluster in --peers, the same on each".to_owned(),
        false => format!(
            "To make them one cluster, start each with the same --peers (such as \
             --peers={other},{own}) and the same --cluster_key_file, or this one with --join={other}"
        ),
    });
    text.push_str("; for another cluster give --zk a path of its own");
    if !claimed.is_live && !claim.is_explicit {
        text.push_str(&format!(
            "; if that cluster is gone for good, --peers={own} founds one in its place"
        ));
    }
    claimed.problem = text;
    claimed
}

/// Where other masters will look for this one. The port between masters is on loopback as long as
/// there is one alone, whatever address it has for others.
fn from_outside(own: &Member) -> String {
    let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
    let is_loopback = |host: &str| {
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        ip.is_ok_and(|it| it.is_loopback())
    };
    let port = own.raft_address.rsplit(':').next().unwrap_or_default();
    match host(&own.raft_address).is_some_and(|it| is_loopback(&it)) {
        true => host(&own.client_address).map(|it| format!("{it}:{port}")),
        false => None,
    }
    .unwrap_or_else(|| own.raft_address.clone())
}

/// Publishes this master while it is one of a cluster; returns when it is stopped, after it was
/// taken back. That ZooKeeper is away disturbs nobody else.
pub(crate) async fn run(app: Arc<App>, settings: ZooKeeper) {
    let (wanted, master) = watch::channel(None);
    let (refused, mut problem) = watch::channel(None);
    let publishing = tokio::spawn(zookeeper::publish(
        settings.url,
        settings.session_timeout,
        master,
        refused,
    ));
    let mut born = app.shared.born();
    let mut leadership = app.leadership.clone();
    loop {
        let leads = born.borrow_and_update().as_ref().map(|it| it.term);
        leadership.borrow_and_update();
        wanted.send_if_modified(|it| {
            let now = describe(&app, leads);
            let changed = *it != now;
            *it = now;
            changed
        });
        let alive = tokio::select! {
            changed = born.changed() => changed.is_ok(),
            changed = leadership.changed() => changed.is_ok(),
            changed = problem.changed() => {
                let problem = problem.borrow_and_update().clone();
                if let Some(problem) = problem.filter(|_| changed.is_ok()) {
                    give_way(&app, &problem);
                }
                changed.is_ok()
            }
            () = app.stop.stopped() => false,
        };
        if !alive {
            break;
        }
    }
    drop(wanted);
    // A panic was logged; there is nothing left to take back then.
    let _ = publishing.await;
}

/// What this master says of itself; nothing before it is one of a cluster.
fn describe(app: &App, leads: Option<u64>) -> Option<Master> {
    let identity = &app.peers.membership.get()?.identity;
    let mut info = app.master_info();
    if info.id.is_empty() {
        // It has never led. Clients want one.
        info.id.clone_from(&identity.store_id);
    }
    Some(Master {
        cluster_id: identity.cluster_id.clone(),
        incarnation: identity.incarnation,
        store_id: identity.store_id.clone(),
        raft_address: from_outside(&app.peers.own()),
        leads,
        info: json::encode(&info).into(),
    })
}

/// A master that is a cluster of its own ends where another cluster is published. Several that
/// were made one on purpose serve on, unpublished.
fn give_way(app: &App, problem: &str) {
    if app.peers.members.borrow().ids().len() > 1 {
        return;
    }
    app.peers.give_up(format!(
        "--zk: {problem}, and this master is a cluster of its own: it does not lead, or clients \
         would be sent to either. To make it one of the other cluster's, move {} away and start it \
         with --join=HOST:RAFT_PORT of a master there; to keep its cluster, give --zk a path of its \
         own",
        app.peers.store.display()
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_is_not_told_to_join_itself() {
        let said = |other: &str| {
            let claimed = Claimed {
                problem: "/mesos belongs to another".to_owned(),
                raft_address: other.to_owned(),
                is_live: false,
            };
            let claim = Claim {
                cluster_id: "new".to_owned(),
                raft_address: "a:5052".to_owned(),
                is_explicit: false,
            };
            advise(claimed, &claim).problem
        };
        assert!(said("b:5052").contains("--peers=b:5052,a:5052"));
        let own = said("a:5052");
        assert!(
            own.contains("--work_dir") && !own.contains("--join"),
            "{own}"
        );
        assert!(own.contains("--peers=a:5052 founds one"), "{own}");
    }
}
