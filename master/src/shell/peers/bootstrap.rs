//! A master without a store: how it gets one.
//!
//! Founders wait until every one of them answers and says that it has nothing, with the same
//! `--peers`; the first of the list then draws the cluster's id and makes its store, and its
//! links tell the others ([`super::links`]). Whoever finds a cluster instead, because its own
//! disk was wiped, joins it as everybody else does: as a learner, with the rows of the leader,
//! and under an id that nobody had before.

use super::{
    Offer, Offered, Peers,
    channel::Security,
    encode_note, snapshot_transfer,
    links::{MAX_FRAME, founded},
    note,
};
use crate::{config::ZooKeeper, shell::zookeeper::claim};
use anyhow::{Context as _, Result, bail, ensure};
use futures_util::future::join_all;
use std::{
    net::{IpAddr, SocketAddr, UdpSocket},
    path::Path,
    sync::Arc,
    time::Duration,
};
use tepui_replication::{Identity, Members, NodeId, Salvage, Store};
use tepui_server::{
    proto::tepui::raft::v1::{
        Admission, Candidate, Ends, Founding, Greeting, Member, peer_client::PeerClient,
    },
    zookeeper::Claimed,
};
use tokio::sync::mpsc;

/// Between two looks at the others.
const PAUSE: Duration = Duration::from_millis(100);
/// Attempts between two lines of the log about the same.
const QUIET: u32 = 50;
/// Leaders that are followed for one attempt to join.
const HOPS: usize = 5;
/// Where the id of the store to be is written down.
const STORE_ID: &str = "STORE_ID";

/// The id of the store to be, drawn once: a founder that restarts before the cluster is formed is
/// still the same. It lies in the folder that becomes the store, so that it goes when that does.
///
/// # Errors
/// The disk refuses.
pub(crate) fn draw_store_id(store: &Path) -> Result<String> {
    if let Some(drawn) = drawn_store_id(store) {
        return Ok(drawn);
    }
    let nursery = Store::nursery(store);
    let path = nursery.join(STORE_ID);
    let drawn = uuid::Uuid::new_v4().to_string();
    std::fs::create_dir_all(&nursery)
        .and_then(|()| std::fs::write(&path, format!("{drawn}\n")))
        .and_then(|()| std::fs::File::open(&path)?.sync_all())
        .and_then(|()| std::fs::File::open(&nursery)?.sync_all())
        .with_context(|| format!("{} cannot be written", path.display()))?;
    Ok(drawn)
}

/// The id that was drawn before.
pub(crate) fn drawn_store_id(store: &Path) -> Option<String> {
    let text = std::fs::read_to_string(Store::nursery(store).join(STORE_ID)).ok()?;
    Some(text.trim().to_owned()).filter(|it| !it.is_empty())
}

/// Which of `--peers` this master is, that listens at `bound`: the one with its port on its
/// address; where it listens on all of them, or is reached by another one, on any address of this
/// machine.
///
/// # Errors
/// None of them is, or several are.
pub(crate) async fn find_own(peers: &[String], bound: SocketAddr) -> Result<String> {
    let port = bound.port();
    let (mut own, mut exact) = (Vec::new(), Vec::new());
    for peer in peers {
        let Some((_, its_port)) = peer.rsplit_once(':') else {
            bail!("--peers: {peer:?} is not of the form HOST:RAFT_PORT");
        };
        if its_port != port.to_string() {
            continue;
        }
        // Names of machines that do not run yet may not resolve yet; the own one does.
        let Ok(addresses) = tokio::net::lookup_host(peer.as_str()).await else {
            continue;
        };
        let addresses: Vec<IpAddr> = addresses.map(|it| it.ip()).collect();
        if addresses.contains(&bound.ip()) {
            exact.push(peer.clone());
        }
        let addresses: Vec<IpAddr> = addresses.into_iter().filter(|it| is_local(*it)).collect();
        let reachable = !bound.ip().is_loopback() || addresses.iter().any(IpAddr::is_loopback);
        if !addresses.is_empty() {
            ensure!(
                reachable,
                "--ip: this master listens on {bound}, for this machine alone, and others look for \
                 it at {peer}: give it --ip=ADDRESS or --ip=0.0.0.0, and a --cluster_key_file that \
                 keeps strangers away"
            );
            own.push(peer.clone());
        }
    }
    // Others may listen on other addresses of the same machine, with the same port.
    let own = match exact.is_empty() {
        true => own,
        false => exact,
    };
    match own.as_slice() {
        [one] => Ok(one.clone()),
        [] => bail!(
            "--peers={}: none of them is this master, which has --raft_port={port}; name every \
             master, this one included (or say which one it is with --raft_advertise)",
            peers.join(",")
        ),
        _ => bail!(
            "--peers: {} are all this master, which listens on {bound}; name every master once (or \
             say which one it is with --raft_advertise)",
            own.join(" and ")
        ),
    }
}

/// Whether the address is one of this machine: then, and only then, it can be bound.
fn is_local(ip: IpAddr) -> bool {
    !ip.is_unspecified() && UdpSocket::bind(SocketAddr::new(ip, 0)).is_ok()
}

/// Returns when there is a store.
///
/// # Errors
/// There will be none: what the flags say cannot be.
pub(crate) async fn form(
    peers: &Arc<Peers>,
    join: Option<&str>,
    zookeeper: Option<&ZooKeeper>,
    mut offers: mpsc::Receiver<Offered>,
) -> Result<()> {
    let mut rounds = 0_u32;
    let mut told = String::new();
    loop {
        let outcome = match join {
            Some("wait") => Err(anyhow::anyhow!(
                "waiting to be invited: `tepui master add {}`",
                peers.own().raft_address
            )),
            Some(address) => join_through(peers, address).await.map(|()| true),
            None => look_around(peers, zookeeper).await,
        };
        match outcome {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) if error.is::<Claimed>() => return Err(error),
            Err(error) => {
                let error = format!("{error:#}");
                if error != told || rounds.is_multiple_of(QUIET) {
                    tracing::info!("no store yet: {error}");
                    told = error;
                }
            }
        }
        rounds += 1;
        let offered = tokio::select! {
            offered = offers.recv() => offered,
            () = tokio::time::sleep(PAUSE) => None,
        };
        if let Some((offer, answer)) = offered {
            let outcome = match offer {
                Offer::Found(founding) => accept_founding(peers, founding).await,
                Offer::Invite(address) => join_through(peers, &address).await,
            };
            let taken = outcome.is_ok();
            // Whoever asked may be gone.
            let _ = answer.send(outcome.map_err(|error| format!("{error:#}")));
            if taken {
                return Ok(());
            }
        }
    }
}

/// A founder looks at the others; true when there is a store.
async fn look_around(peers: &Arc<Peers>, zookeeper: Option<&ZooKeeper>) -> Result<bool> {
    let own = peers.own();
    let others = peers.founders.iter().filter(|it| **it != own.raft_address);
    let others: Vec<&String> = others.collect();
    let greetings = others.iter().map(|address| greet(peers, address));
    let greetings = join_all(greetings).await;
    let found = greetings
        .iter()
        .flatten()
        .find(|it| !it.cluster_id.is_empty());
    if let Some(found) = found {
        let member = found.member.clone().unwrap_or_default();
        // One of its members tells founders; others join.
        join_through(peers, &member.raft_address).await?;
        return Ok(true);
    }
    let mut founders = vec![own.clone()];
    for (address, greeting) in others.iter().zip(greetings) {
        let greeting = greeting.with_context(|| {
            format!("all of --peers must answer before the cluster is founded; {address} does not")
        })?;
        ensure!(
            greeting.founders == peers.founders,
            "master {address} was started with --peers={}, this one with --peers={}: they must \
             name the same masters",
            greeting.founders.join(","),
            peers.founders.join(",")
        );
        let member = greeting.member.unwrap_or_default();
        ensure!(
            member.raft_address == **address,
            "at {address} answers a master that calls itself {}",
            member.raft_address
        );
        founders.push(member);
    }
    // A master alone names nobody.
    if let Some(first) = peers.founders.first().filter(|it| **it != own.raft_address) {
        bail!("waiting for {first} to found the cluster");
    }
    if let Some(zookeeper) = zookeeper {
        claim(zookeeper, &own, &peers.founders).await?;
    }
    founders.sort_by(|one, other| one.raft_address.cmp(&other.raft_address));
    let founding = Founding {
        // Drawn and written down before: a claim is known again after a crash.
        cluster_id: own.store_id,
        founders: (1..).zip(founders).collect(),
    };
    accept_founding(peers, founding).await?;
    Ok(true)
}

pub(super) async fn greet(peers: &Peers, address: &str) -> Result<Greeting> {
    let ask = async {
        let channel = peers.security.connect(address).await?;
        let mut client = PeerClient::new(channel);
        let answer = client.greet(peers.greeting()).await;
        let answer = answer.map_err(|status| refusal(peers, address, &status))?;
        Ok(answer.into_inner())
    };
    tokio::time::timeout(super::PATIENCE, ask)
        .await
        .with_context(|| format!("master {address} does not answer"))?
}

async fn accept_founding(peers: &Arc<Peers>, founding: Founding) -> Result<()> {
    let own = peers.own();
    let mine = founding
        .founders
        .iter()
        .find(|(_, it)| it.store_id == own.store_id);
    let Some((node_id, _)) = mine else {
        bail!(
            "cluster {} was founded with another store of master {}: this one has to join",
            founding.cluster_id,
            own.raft_address
        );
    };
    let identity = Identity {
        store_id: own.store_id.clone(),
        cluster_id: founding.cluster_id.clone(),
        node_id: *node_id,
        incarnation: 1,
    };
    let members = founded(&founding);
    tracing::info!(
        cluster_id = identity.cluster_id,
        node_id,
        "this master is a founder"
    );
    make(peers, identity, members, None).await
}

async fn make(
    peers: &Peers,
    identity: Identity,
    members: Members,
    rows: Option<tepui_replication::FetchedRows>,
) -> Result<()> {
    let store = peers.store.clone();
    crate::shell::replica::check_room(&store)?;
    let made =
        tokio::task::spawn_blocking(move || Store::create(&store, &identity, &members, rows));
    Ok(made.await??)
}

/// Asks a member, and the leader that it names, to be admitted; fetches the leader's rows and
/// makes a store of them.
async fn join_through(peers: &Arc<Peers>, address: &str) -> Result<()> {
    let mut address = address.to_owned();
    for _ in 0..HOPS {
        let channel = peers.security.connect(&address).await?;
        let mut client = PeerClient::new(channel).max_decoding_message_size(MAX_FRAME);
        let candidate = Candidate {
            member: Some(peers.own()),
        };
        let asked = tokio::time::timeout(Duration::from_secs(30), client.join(candidate)).await;
        let admission = asked
            .with_context(|| format!("master {address} does not answer"))?
            .map_err(|status| refusal(peers, &address, &status))?
            .into_inner();
        if !admission.leader.is_empty() {
            address = admission.leader;
            continue;
        }
        return take_part(peers, &address, admission).await;
    }
    bail!("master {address} does not lead: nobody does at the moment")
}

async fn take_part(peers: &Arc<Peers>, leader: &str, admission: Admission) -> Result<()> {
    let own = peers.own();
    let identity = Identity {
        store_id: own.store_id.clone(),
        cluster_id: admission.cluster_id,
        node_id: admission.node_id,
        incarnation: admission.incarnation,
    };
    tracing::info!(
        cluster_id = identity.cluster_id,
        node_id = identity.node_id,
        leader,
        "admitted as a learner; fetching the rows"
    );
    let ends = Ends {
        cluster_id: identity.cluster_id.clone(),
        incarnation: identity.incarnation,
        from: identity.node_id,
        // The leader is asked whoever it is by now.
        to: greet(peers, leader).await?.node_id,
        member: Some(own),
    };
    let nursery = Store::nursery(&peers.store);
    let transfer = snapshot_transfer::copy(
        &peers.security,
        leader,
        ends,
        admission.min_index,
        nursery,
        identity.clone(),
    )
    .await?;
    let rows = transfer.rows;
    let members = rows.origin.members.clone();
    ensure!(
        members.ids().contains(&identity.node_id),
        "master {leader} sent rows of before this one was admitted"
    );
    make(peers, identity, members, Some(rows)).await
}

/// Why a question was not answered. A server that asks for a proof closes the connection of a
/// client that has none, without a word that the client could read.
fn refusal(peers: &Peers, address: &str, status: &tonic::Status) -> anyhow::Error {
    let silent = std::error::Error::source(status).is_some();
    match &peers.security {
        Security::Open if silent => anyhow::anyhow!(
            "master {address} closed the connection: does it ask for a --cluster_key_file or for \
             certificates, which this one lacks?"
        ),
        Security::Tls { .. } if silent => anyhow::anyhow!(
            "master {address} closed the connection: is this one's certificate of its authority?"
        ),
        _ => anyhow::anyhow!("master {address}: {}", status.message()),
    }
}

/// Replaces the damaged or diverged state of a store with a snapshot, and returns when it is in place.
/// The leader is asked first. Any member that has applied `min_index` will do, because electing a
/// leader may need this master's vote.
///
/// # Errors
/// The disk refuses: nobody else's rows will help.
pub(crate) async fn fetch_again(
    peers: &Arc<Peers>,
    salvage: &Salvage,
    min_index: u64,
) -> Result<()> {
    let identity = &salvage.identity;
    let own = Member {
        store_id: identity.store_id.clone(),
        ..peers.own()
    };
    let mut told = String::new();
    tokio::time::sleep(peers.divergence.backoff()).await;
    loop {
        for (id, member) in snapshot_sources(peers, salvage).await {
            let ends = Ends {
                cluster_id: identity.cluster_id.clone(),
                incarnation: identity.incarnation,
                from: identity.node_id,
                to: id,
                member: Some(own.clone()),
            };
            let rows = snapshot_transfer::copy(
                &peers.security,
                &member.raft_address,
                ends,
                min_index.max(salvage.cut_index),
                peers.store.clone(),
                identity.clone(),
            );
            match rows.await {
                Ok(snapshot_transfer::Transfer { rows, .. }) => {
                    tracing::info!(
                        from = member.raft_address,
                        index = rows.origin.index,
                        "the rows of another master take the place of those that were lost"
                    );
                    return Ok(tokio::task::spawn_blocking(|| rows.replace()).await??);
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    if error != told {
                        tracing::warn!("no rows yet: {error}");
                        told = error;
                    }
                }
            }
        }
        tokio::time::sleep(10 * PAUSE).await;
    }
}

/// Returns the other members, the leader first.
async fn snapshot_sources(peers: &Peers, salvage: &Salvage) -> Vec<(NodeId, Member)> {
    let others = salvage.members.ids().into_iter();
    let others = others.filter(|id| *id != salvage.identity.node_id);
    let mut members: Vec<_> = others
        .filter_map(|id| Some((id, note(&salvage.members, id)?)))
        .collect();
    let greetings = members.iter().map(|(_, it)| greet(peers, &it.raft_address));
    let greetings = join_all(greetings).await.into_iter().flatten();
    let leaders: Vec<String> = greetings.map(|it| it.leader).collect();
    members.sort_by_key(|(_, it)| !leaders.contains(&it.raft_address));
    members
}

/// The members of a cluster with one master.
pub(crate) fn alone(own: &Member) -> Members {
    let mut members = Members::voters([1]);
    members.notes.insert(1, encode_note(own));
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_master_finds_itself_by_port_and_address() {
        let peers = |text: &str| -> Vec<String> { text.split(',').map(str::to_owned).collect() };
        let several = peers("127.0.0.1:7,127.0.0.1:8,127.0.0.2:9");
        let own = async |peers: &[String], bound: &str| {
            let own = find_own(peers, bound.parse().unwrap()).await;
            own.map_err(|error| error.to_string())
        };
        assert_eq!(own(&several, "127.0.0.1:8").await.unwrap(), "127.0.0.1:8");
        // Documentation addresses are nobody's.
        let elsewhere = peers("203.0.113.1:7,203.0.113.2:7");
        let error = own(&elsewhere, "127.0.0.1:7").await.unwrap_err();
        assert!(error.contains("none of them"), "{error}");
        let twice = peers("127.0.0.1:7,localhost:7");
        let error = own(&twice, "127.0.0.1:7").await.unwrap_err();
        assert!(error.contains("once"), "{error}");

        // One port on several addresses of this machine: several masters.
        let loopback = peers("127.0.0.1:7,127.0.0.2:7,127.0.0.3:7");
        for bound in &loopback {
            assert_eq!(own(&loopback, bound).await.as_ref(), Ok(bound));
        }
        // Who listens everywhere takes the port on all of them.
        let error = own(&loopback, "0.0.0.0:7").await.unwrap_err();
        assert!(error.contains("0.0.0.0:7"), "{error}");
        // Reached by another address than it listens on.
        let behind = peers("127.0.0.9:7,203.0.113.2:7");
        assert_eq!(own(&behind, "127.0.0.1:7").await.unwrap(), "127.0.0.9:7");
    }

    #[test]
    fn the_store_to_be_keeps_its_id_until_the_store_goes() {
        let folder = tempfile::tempdir().unwrap();
        let store = folder.path().join("replica");
        let first = draw_store_id(&store).unwrap();
        assert_eq!(draw_store_id(&store).unwrap(), first);
        let identity = Identity::first(first.as_str(), "cluster");
        Store::create(&store, &identity, &Members::voters([1]), None).unwrap();
        assert!(Store::exists(&store));
        std::fs::remove_dir_all(&store).unwrap();
        assert_ne!(draw_store_id(&store).unwrap(), first);
    }
}
