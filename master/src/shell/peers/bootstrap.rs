//! Creates a master's first store, by bootstrapping a new cluster or joining an existing one.
//!
//! The initial members wait until all of them respond, have no store, and have the same `--peers`.
//! The first in the list then chooses the cluster ID and creates its store, and its links notify
//! the others ([`super::links`]). A master that finds an existing cluster instead, because its own
//! disk was wiped, joins like any new member: as a learner, from a snapshot of the leader, and with
//! a new node ID.

use super::{
    BootstrapCommand, BootstrapRequest, PeerContext,
    channel::PeerSecurity,
    encode_member_metadata,
    links::{MAX_FRAME_BYTES, initial_membership},
    member_metadata, snapshot_transfer,
};
use crate::{config::ZooKeeperSettings, encryption, shell::zookeeper::claim_zookeeper_path};
use anyhow::{Context as _, Result, bail, ensure};
use futures_util::future::join_all;
use std::{
    net::{IpAddr, SocketAddr, UdpSocket},
    path::Path,
    sync::Arc,
    time::Duration,
};
use tepui_protocol::peer::{
    Admission, Candidate, Ends, Founding, Greeting, Member, peer_client::PeerClient,
};
use tepui_replication::{
    FetchedSnapshot, NodeId, RaftMembership, RaftStore, SalvagedStore, StoreIdentity,
};
use tepui_service::zookeeper::PathClaimedError;
use tokio::sync::mpsc;

/// Interval between attempts to bootstrap or join.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// An unchanged error is logged once per this many attempts.
const ATTEMPTS_PER_REPEATED_LOG: u32 = 50;
/// Maximum number of leader redirects followed in one attempt to join.
const MAX_LEADER_REDIRECTS: usize = 5;
/// Name of the file that holds the reserved store ID.
const STORE_ID_FILE: &str = "STORE_ID";

/// Returns the ID of the future store, generating and persisting it on first use. An initial member
/// thus keeps its identity if it restarts before the cluster is bootstrapped. The file is in the
/// staging directory that becomes the store, so it is deleted with the store.
///
/// # Errors
/// Fails if the file cannot be written.
pub(crate) fn reserve_store_id(store_dir: &Path) -> Result<String> {
    if let Some(store_id) = read_reserved_store_id(store_dir) {
        return Ok(store_id);
    }
    let staging_dir = RaftStore::staging_dir(store_dir);
    let path = staging_dir.join(STORE_ID_FILE);
    let store_id = uuid::Uuid::new_v4().to_string();
    std::fs::create_dir_all(&staging_dir)
        .and_then(|()| std::fs::write(&path, format!("{store_id}\n")))
        .and_then(|()| std::fs::File::open(&path)?.sync_all())
        .and_then(|()| std::fs::File::open(&staging_dir)?.sync_all())
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(store_id)
}

/// Returns the store ID reserved earlier, if any.
pub(crate) fn read_reserved_store_id(store_dir: &Path) -> Option<String> {
    let contents =
        std::fs::read_to_string(RaftStore::staging_dir(store_dir).join(STORE_ID_FILE)).ok()?;
    Some(contents.trim().to_owned()).filter(|it| !it.is_empty())
}

/// Returns the entry of `--peers` that refers to this master, which listens on `bound`. Prefers an
/// entry with exactly that port and IP address. If the master listens on all addresses or is
/// reached through a different one, any address of this host matches.
///
/// # Errors
/// Fails if no entry or several entries match.
pub(crate) async fn find_own_address(peers: &[String], bound: SocketAddr) -> Result<String> {
    let port = bound.port();
    let (mut local_matches, mut exact_matches) = (Vec::new(), Vec::new());
    for peer in peers {
        let Some((_, peer_port)) = peer.rsplit_once(':') else {
            bail!("--peers: invalid address {peer:?}: expected HOST:RAFT_PORT");
        };
        if peer_port != port.to_string() {
            continue;
        }
        // The names of hosts that are not up yet may not resolve. This host's name does.
        let Ok(addresses) = tokio::net::lookup_host(peer.as_str()).await else {
            continue;
        };
        let addresses: Vec<IpAddr> = addresses.map(|it| it.ip()).collect();
        if addresses.contains(&bound.ip()) {
            exact_matches.push(peer.clone());
        }
        let addresses: Vec<IpAddr> = addresses.into_iter().filter(|it| is_local(*it)).collect();
        let reachable = !bound.ip().is_loopback() || addresses.iter().any(IpAddr::is_loopback);
        if !addresses.is_empty() {
            ensure!(
                reachable,
                "--ip: this master listens on the loopback address {bound}, but its peers \
                 connect to {peer}: set --ip=ADDRESS or --ip=0.0.0.0, and --cluster_key_file to \
                 authenticate peers"
            );
            local_matches.push(peer.clone());
        }
    }
    // Other masters may listen on the same port on other addresses of this host.
    let local_matches = if exact_matches.is_empty() {
        local_matches
    } else {
        exact_matches
    };
    match local_matches.as_slice() {
        [one] => Ok(one.clone()),
        [] => bail!(
            "--peers={}: no entry matches this master, which has --raft_port={port}; list every \
             master, including this one (or identify it with --raft_advertise)",
            peers.join(",")
        ),
        _ => bail!(
            "--peers: {} all match this master, which listens on {bound}; list every master once \
             (or identify this one with --raft_advertise)",
            local_matches.join(" and ")
        ),
    }
}

/// Returns whether the address belongs to this host, by trying to bind it.
fn is_local(ip: IpAddr) -> bool {
    !ip.is_unspecified() && UdpSocket::bind(SocketAddr::new(ip, 0)).is_ok()
}

/// Bootstraps or joins a cluster, retrying until the store has been created.
///
/// # Errors
/// Fails if the `--zk` path belongs to another cluster.
pub(crate) async fn bootstrap_or_join(
    peers: &Arc<PeerContext>,
    join: Option<&str>,
    zookeeper: Option<&ZooKeeperSettings>,
    mut requests: mpsc::Receiver<BootstrapRequest>,
) -> Result<()> {
    let mut attempts = 0_u32;
    let mut last_error = String::new();
    loop {
        let outcome = match join {
            Some("wait") => Err(anyhow::anyhow!(
                "waiting to be added to a cluster: run `tepui master add {}`",
                peers.local_info().raft_address
            )),
            Some(address) => join_via(peers, address).await.map(|()| true),
            None => try_bootstrap(peers, zookeeper).await,
        };
        match outcome {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) if error.is::<PathClaimedError>() => return Err(error),
            Err(error) => {
                let error = format!("{error:#}");
                if error != last_error || attempts.is_multiple_of(ATTEMPTS_PER_REPEATED_LOG) {
                    tracing::info!("not a cluster member yet: {error}");
                    last_error = error;
                }
            }
        }
        attempts += 1;
        let request = tokio::select! {
            request = requests.recv() => request,
            () = tokio::time::sleep(POLL_INTERVAL) => None,
        };
        if let Some((command, reply)) = request {
            let outcome = match command {
                BootstrapCommand::Bootstrap(founding) => {
                    create_initial_store(peers, founding).await
                }
                BootstrapCommand::JoinVia(address) => join_via(peers, &address).await,
            };
            let succeeded = outcome.is_ok();
            // The requester may have disconnected.
            let _ = reply.send(outcome.map_err(|error| format!("{error:#}")));
            if succeeded {
                return Ok(());
            }
        }
    }
}

/// Contacts the other initial members, then joins their cluster if there is one, or bootstraps it
/// if this master is first in `--peers`. Returns `true` once the store exists.
async fn try_bootstrap(
    peers: &Arc<PeerContext>,
    zookeeper: Option<&ZooKeeperSettings>,
) -> Result<bool> {
    let local_info = peers.local_info();
    let others = peers
        .initial_peers
        .iter()
        .filter(|it| **it != local_info.raft_address);
    let others: Vec<&String> = others.collect();
    let greetings = others.iter().map(|address| greet(peers, address));
    let greetings = join_all(greetings).await;
    let existing = greetings
        .iter()
        .flatten()
        .find(|it| !it.cluster_id.is_empty());
    if let Some(existing) = existing {
        let member = existing.member.clone().unwrap_or_default();
        // Try to join. If this master is an initial member, a link of that cluster also sends it
        // the bootstrap command.
        join_via(peers, &member.raft_address).await?;
        return Ok(true);
    }
    let mut initial_members = vec![local_info.clone()];
    for (address, greeting) in others.iter().zip(greetings) {
        let greeting = greeting.with_context(|| {
            format!(
                "all masters in --peers must be reachable to bootstrap the cluster, and \
                 {address} is not"
            )
        })?;
        ensure!(
            greeting.founders == peers.initial_peers,
            "master {address} was started with --peers={}, this one with --peers={}: both must \
             list the same masters",
            greeting.founders.join(","),
            peers.initial_peers.join(",")
        );
        let member = greeting.member.unwrap_or_default();
        ensure!(
            member.raft_address == **address,
            "the master at {address} advertises a different address: {}",
            member.raft_address
        );
        initial_members.push(member);
    }
    // A standalone master has no `--peers`.
    if let Some(first) = peers
        .initial_peers
        .first()
        .filter(|it| **it != local_info.raft_address)
    {
        bail!("waiting for {first} to bootstrap the cluster");
    }
    if let Some(zookeeper) = zookeeper {
        claim_zookeeper_path(zookeeper, &local_info, &peers.initial_peers).await?;
    }
    initial_members.sort_by(|one, other| one.raft_address.cmp(&other.raft_address));
    let founding = Founding {
        // The store ID is already on disk, so the ZooKeeper claim is recognized after a crash.
        cluster_id: local_info.store_id,
        founders: (1..).zip(initial_members).collect(),
    };
    create_initial_store(peers, founding).await?;
    Ok(true)
}

pub(super) async fn greet(peers: &PeerContext, address: &str) -> Result<Greeting> {
    let request = async {
        let channel = peers.security.connect(address).await?;
        let mut client = PeerClient::new(channel);
        let response = client.greet(peers.greeting()).await;
        let response = response.map_err(|status| describe_rpc_error(peers, address, &status))?;
        Ok(response.into_inner())
    };
    tokio::time::timeout(super::PEER_REQUEST_TIMEOUT, request)
        .await
        .with_context(|| format!("request to master {address} timed out"))?
}

async fn create_initial_store(peers: &Arc<PeerContext>, founding: Founding) -> Result<()> {
    let local_info = peers.local_info();
    let own_entry = founding
        .founders
        .iter()
        .find(|(_, it)| it.store_id == local_info.store_id);
    let Some((node_id, _)) = own_entry else {
        bail!(
            "cluster {} was bootstrapped with a different store for master {}: this master must \
             join as a new member",
            founding.cluster_id,
            local_info.raft_address
        );
    };
    let identity = StoreIdentity {
        store_id: local_info.store_id.clone(),
        cluster_id: founding.cluster_id.clone(),
        node_id: *node_id,
        incarnation: 1,
    };
    // The first leader sets the cluster version.
    for founder in founding.founders.values() {
        encryption::check_cluster_version(&peers.keys, founder.cluster_version)
            .with_context(|| format!("master {} is too old", founder.raft_address))
            .inspect_err(|it| peers.stop_with_error(format!("{it:#}")))?;
    }
    let members = initial_membership(&founding);
    tracing::info!(
        cluster_id = identity.cluster_id,
        node_id,
        "bootstrapping the cluster as an initial member"
    );
    create_store(peers, identity, members, None).await
}

async fn create_store(
    peers: &PeerContext,
    identity: StoreIdentity,
    members: RaftMembership,
    snapshot: Option<FetchedSnapshot>,
) -> Result<()> {
    let store_dir = peers.store_dir.clone();
    crate::shell::replica::check_free_disk_space(&store_dir)?;
    let create_task = tokio::task::spawn_blocking(move || {
        RaftStore::create(&store_dir, &identity, &members, snapshot)
    });
    Ok(create_task.await??)
}

/// Joins the cluster through the member at `address`, following redirects to the leader, and
/// creates the store from the leader's snapshot.
async fn join_via(peers: &Arc<PeerContext>, address: &str) -> Result<()> {
    let mut address = address.to_owned();
    for _ in 0..MAX_LEADER_REDIRECTS {
        let channel = peers.security.connect(&address).await?;
        let mut client = PeerClient::new(channel).max_decoding_message_size(MAX_FRAME_BYTES);
        let candidate = peers.request_with_key_id(Candidate {
            member: Some(peers.local_info()),
        });
        let response = tokio::time::timeout(Duration::from_secs(30), client.join(candidate)).await;
        let admission = response
            .with_context(|| format!("request to master {address} timed out"))?
            .map_err(|status| describe_rpc_error(peers, &address, &status))?
            .into_inner();
        if !admission.leader.is_empty() {
            address = admission.leader;
            continue;
        }
        return create_store_from_leader(peers, &address, admission).await;
    }
    bail!("master {address} is not the leader: the cluster currently has none")
}

async fn create_store_from_leader(
    peers: &Arc<PeerContext>,
    leader: &str,
    admission: Admission,
) -> Result<()> {
    let local_info = peers.local_info();
    let identity = StoreIdentity {
        store_id: local_info.store_id.clone(),
        cluster_id: admission.cluster_id,
        node_id: admission.node_id,
        incarnation: admission.incarnation,
    };
    tracing::info!(
        cluster_id = identity.cluster_id,
        node_id = identity.node_id,
        leader,
        "admitted as a learner; fetching a snapshot"
    );
    let header = Ends {
        cluster_id: identity.cluster_id.clone(),
        incarnation: identity.incarnation,
        from: identity.node_id,
        // Ask for the node ID of the master at this address, which the admission does not include.
        to: greet(peers, leader).await?.node_id,
        member: Some(local_info),
    };
    let staging_dir = RaftStore::staging_dir(&peers.store_dir);
    let transfer = snapshot_transfer::download_snapshot(
        peers,
        leader,
        header,
        admission.min_index,
        staging_dir,
        identity.clone(),
    )
    .await?;
    let snapshot = transfer.snapshot;
    let members = snapshot.origin.members.clone();
    ensure!(
        members.ids().contains(&identity.node_id),
        "master {leader} sent a snapshot from before this master was admitted"
    );
    check_may_encrypt(peers, &snapshot).inspect_err(|it| peers.stop_with_error(it.to_string()))?;
    create_store(peers, identity, members, Some(snapshot)).await
}

/// Checks the cluster version in a snapshot with which this master would start to encrypt.
fn check_may_encrypt(peers: &PeerContext, snapshot: &FetchedSnapshot) -> Result<()> {
    // The cluster's own record comes first. Other errors are reported when the store opens.
    match snapshot_transfer::load_state(snapshot.records().take(1)) {
        Ok(state) if state.is_formed() => {
            encryption::check_cluster_version(&peers.keys, state.cluster_version())
        }
        _ => Ok(()),
    }
}

/// Explains a failed RPC. A server that requires authentication closes the connection of an
/// unauthenticated client without an error that the client can read, so a transport error gets a
/// hint.
fn describe_rpc_error(peers: &PeerContext, address: &str, status: &tonic::Status) -> anyhow::Error {
    let is_transport_error = std::error::Error::source(status).is_some();
    match &peers.security {
        PeerSecurity::Open if is_transport_error => anyhow::anyhow!(
            "master {address} closed the connection: check whether it requires a \
             --cluster_key_file or peer TLS certificates, which this master does not have"
        ),
        PeerSecurity::Tls { .. } if is_transport_error => anyhow::anyhow!(
            "master {address} closed the connection: check that this master's certificate is \
             signed by the CA that it trusts"
        ),
        _ => anyhow::anyhow!("master {address}: {}", status.message()),
    }
}

/// Replaces the corrupted or diverged state of a store with a snapshot, retrying until one is
/// installed. The leader is tried first, but any member that has applied `min_index` will do,
/// because electing a leader may need this master's vote.
///
/// # Errors
/// Fails if the snapshot cannot be installed on disk, which another source would not fix.
pub(crate) async fn restore_state_from_peers(
    peers: &Arc<PeerContext>,
    salvaged_store: &SalvagedStore,
    min_index: u64,
) -> Result<()> {
    let identity = &salvaged_store.identity;
    let local_info = Member {
        store_id: identity.store_id.clone(),
        ..peers.local_info()
    };
    let mut last_error = String::new();
    tokio::time::sleep(peers.divergence.backoff()).await;
    loop {
        for (id, member) in snapshot_sources(peers, salvaged_store).await {
            let header = Ends {
                cluster_id: identity.cluster_id.clone(),
                incarnation: identity.incarnation,
                from: identity.node_id,
                to: id,
                member: Some(local_info.clone()),
            };
            let snapshot = snapshot_transfer::download_snapshot(
                peers,
                &member.raft_address,
                header,
                min_index.max(salvaged_store.compacted_index),
                peers.store_dir.clone(),
                identity.clone(),
            );
            match snapshot.await {
                Ok(snapshot_transfer::SnapshotDownload { snapshot, .. }) => {
                    if !salvaged_store.is_encrypted {
                        check_may_encrypt(peers, &snapshot)?;
                    }
                    tracing::info!(
                        from = member.raft_address,
                        index = snapshot.origin.index,
                        "replacing the local state with a snapshot from another master"
                    );
                    return Ok(tokio::task::spawn_blocking(|| snapshot.replace_state_db()).await??);
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    if error != last_error {
                        tracing::warn!("cannot fetch a snapshot yet: {error}");
                        last_error = error;
                    }
                }
            }
        }
        tokio::time::sleep(10 * POLL_INTERVAL).await;
    }
}

/// Returns the other members, the leader first.
async fn snapshot_sources(
    peers: &PeerContext,
    salvaged_store: &SalvagedStore,
) -> Vec<(NodeId, Member)> {
    let others = salvaged_store.members.ids().into_iter();
    let others = others.filter(|id| *id != salvaged_store.identity.node_id);
    let mut members: Vec<_> = others
        .filter_map(|id| Some((id, member_metadata(&salvaged_store.members, id)?)))
        .collect();
    let greetings = members.iter().map(|(_, it)| greet(peers, &it.raft_address));
    let greetings = join_all(greetings).await.into_iter().flatten();
    let leaders: Vec<String> = greetings.map(|it| it.leader).collect();
    members.sort_by_key(|(_, it)| !leaders.contains(&it.raft_address));
    members
}

/// Returns the membership of a single-master cluster.
pub(crate) fn single_member_cluster(local_info: &Member) -> RaftMembership {
    let mut members = RaftMembership::from_voters([1]);
    members
        .metadata
        .insert(1, encode_member_metadata(local_info));
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn own_address_is_found_by_port_and_ip() {
        let peers = |text: &str| -> Vec<String> { text.split(',').map(str::to_owned).collect() };
        let several = peers("127.0.0.1:7,127.0.0.1:8,127.0.0.2:9");
        let own_address = async |peers: &[String], bound: &str| {
            let own_address = find_own_address(peers, bound.parse().unwrap()).await;
            own_address.map_err(|error| error.to_string())
        };
        assert_eq!(
            own_address(&several, "127.0.0.1:8").await.unwrap(),
            "127.0.0.1:8"
        );
        // Addresses reserved for documentation belong to no host.
        let remote = peers("203.0.113.1:7,203.0.113.2:7");
        let error = own_address(&remote, "127.0.0.1:7").await.unwrap_err();
        assert!(error.contains("no entry matches"), "{error}");
        let twice = peers("127.0.0.1:7,localhost:7");
        let error = own_address(&twice, "127.0.0.1:7").await.unwrap_err();
        assert!(error.contains("once"), "{error}");

        // Several masters on one host: the same port on different addresses.
        let loopback = peers("127.0.0.1:7,127.0.0.2:7,127.0.0.3:7");
        for bound in &loopback {
            assert_eq!(own_address(&loopback, bound).await.as_ref(), Ok(bound));
        }
        // A master that listens on 0.0.0.0 matches all of them.
        let error = own_address(&loopback, "0.0.0.0:7").await.unwrap_err();
        assert!(error.contains("0.0.0.0:7"), "{error}");
        // The advertised address differs from the listen address.
        let behind_nat = peers("127.0.0.9:7,203.0.113.2:7");
        assert_eq!(
            own_address(&behind_nat, "127.0.0.1:7").await.unwrap(),
            "127.0.0.9:7"
        );
    }

    #[test]
    fn reserved_store_id_is_stable_until_the_store_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let store_dir = dir.path().join("replica");
        let first = reserve_store_id(&store_dir).unwrap();
        assert_eq!(reserve_store_id(&store_dir).unwrap(), first);
        let identity = StoreIdentity::for_first_member(first.as_str(), "cluster");
        RaftStore::create(
            &store_dir,
            &identity,
            &RaftMembership::from_voters([1]),
            None,
        )
        .unwrap();
        assert!(RaftStore::exists(&store_dir));
        std::fs::remove_dir_all(&store_dir).unwrap();
        assert_ne!(reserve_store_id(&store_dir).unwrap(), first);
    }
}
