//! Operator endpoints for the masters: list, add and remove members, transfer leadership, raise the
//! cluster version, and back up the state.

use crate::{
    KEY_ID_HEADER,
    api::context::AppContext,
    backup,
    config::supported_cluster_version,
    shell::peers::{PeerContext, links::MAX_FRAME_BYTES, member_metadata, membership},
};
use axum::{body::Body, response::Response};
use http::{StatusCode, header};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_master_machine::input::OperatorRequest;
use tepui_protocol::peer::{Invitation, Member, peer_client::PeerClient};
use tepui_replication::{MemberChange, NodeId, RaftRole, ReplicaStatus};
use tepui_service::{
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    security::{access::ClientIdentity, audit::record},
};

/// Timeout for a leadership transfer. Longer than Raft itself keeps trying.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for connecting to a voter, and for its response to the greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);

fn conflict(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, message)
}

fn unavailable(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
}

/// Handles `GET /tepui/v1/masters`, which lists the members.
pub(crate) async fn handle_list(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = &request.parts;
    if !request.subpath.is_empty() {
        return Ok(respond::not_found());
    }
    respond::check_method(&parts.method, "GET")?;
    // Without a leader, each master responds from its own state, because that is when operators
    // need the list.
    if app.leadership.borrow().leader.is_some() {
        app.redirect_if_follower(parts).await?;
    }
    let masters = describe_members(&app.peers).await?;
    Ok(ResponseOptions::from_request(parts).json(masters.to_string()))
}

/// An operator's POST request to one of the `/tepui/v1/masters/*` endpoints.
struct MembershipRequest {
    client: ClientIdentity,
    body: Value,
    options: ResponseOptions,
}

impl MembershipRequest {
    async fn read(
        app: &AppContext,
        request: RoutedRequest,
    ) -> Result<MembershipRequest, HttpRejection> {
        let RoutedRequest {
            parts,
            body,
            subpath,
            client,
        } = request;
        if !subpath.is_empty() {
            return Err(Box::new(respond::not_found()));
        }
        app.redirect_if_follower(&parts).await?;
        respond::check_method(&parts.method, "POST")?;
        let body = body::read(&parts.headers, body).await?;
        let body = if body.is_empty() {
            json!({})
        } else {
            serde_json::from_slice(&body).map_err(|error| {
                ApiError::bad_request(format!("the request body is not valid JSON: {error}"))
            })?
        };
        Ok(MembershipRequest {
            client,
            body,
            options: ResponseOptions::from_request(&parts),
        })
    }
}

impl MembershipRequest {
    /// Records the request and its outcome in the audit log, and passes the result through.
    fn audit(&self, action: &str, result: Result<Value, ApiError>) -> Result<Value, ApiError> {
        let outcome = result.as_ref().map(drop);
        let outcome = outcome.map_err(|error| error.message.as_str());
        record(
            &self.client,
            format_args!("{action}: {}", self.body),
            outcome,
        );
        result
    }
}

/// Handles `POST /tepui/v1/masters/add`.
pub(crate) async fn handle_add(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let membership_request = MembershipRequest::read(&app, request).await?;
    let added = membership_request.audit(
        "ADD of a master",
        add_member(&app, &membership_request.body).await,
    )?;
    Ok(membership_request.options.json(added.to_string()))
}

/// Handles `POST /tepui/v1/masters/remove`.
pub(crate) async fn handle_remove(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let membership_request = MembershipRequest::read(&app, request).await?;
    let removed = membership_request.audit(
        "REMOVE of a master",
        remove_member(&app.peers, &membership_request.body).await,
    )?;
    Ok(membership_request.options.json(removed.to_string()))
}

/// Handles `POST /tepui/v1/masters/transfer`.
pub(crate) async fn handle_transfer(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let membership_request = MembershipRequest::read(&app, request).await?;
    let result = transfer_leadership(&app.peers, &membership_request.body).await;
    let leader = membership_request.audit("TRANSFER of leadership", result)?;
    Ok(membership_request.options.json(leader.to_string()))
}

/// Handles `POST /tepui/v1/masters/upgrade`.
pub(crate) async fn handle_upgrade(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let membership_request = MembershipRequest::read(&app, request).await?;
    let version =
        raise_cluster_version(&app, &membership_request.client, &membership_request.body).await?;
    Ok(membership_request.options.json(version.to_string()))
}

async fn replica_status(peers: &PeerContext) -> Result<ReplicaStatus, ApiError> {
    let membership = peers.local_member.get();
    let membership = membership.ok_or_else(|| {
        unavailable("this master has no store yet: it is waiting to bootstrap a cluster or to be added to one")
    })?;
    let status = membership::replica_status(&membership.handle).await;
    status.ok_or_else(|| unavailable("the replicated log has stopped"))
}

/// Returns the membership and Raft status as JSON, as this master sees them.
async fn describe_members(peers: &PeerContext) -> Result<Value, ApiError> {
    let status = replica_status(peers).await?;
    let Some(membership) = peers.local_member.get() else {
        return Err(unavailable("this master has no store yet"));
    };
    let own_id = membership.identity.node_id;
    let leader = *peers.leader.borrow();
    let connected_peers = peers.inbound_links.lock().clone();
    let members = &status.members;
    let mut key_ids = peers.advertised_key_ids.lock().clone();
    key_ids.insert(own_id, peers.keys.current_id().map(|it| it.to_string()));
    let masters = members.ids().into_iter().map(|id| {
        let member = member_metadata(members, id).unwrap_or_default();
        let role = match (leader == Some(id), members.is_voter(id)) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        let peer = status.peers.iter().find(|it| it.id == id);
        let mut master = json!({
            "id": id,
            "role": role,
            "votes": members.is_voter(id),
            "connected": id == own_id || connected_peers.contains_key(&id),
            "address": member.client_address,
            "raft_address": member.raft_address,
            "store_id": member.store_id,
            "version": member.version,
            // Only the leader tracks replication progress.
            "entries_behind": peer.map(|it| status.last_index.saturating_sub(it.matched)),
            "fetches_rows": peer.map(|it| it.needs_snapshot),
        });
        if let Some(Some(key_id)) = key_ids.get(&id) {
            master["encryption_key"] = json!(key_id);
        }
        master
    });
    Ok(json!({
        "cluster_id": membership.identity.cluster_id,
        "incarnation": membership.identity.incarnation,
        "term": status.term,
        "leader": leader,
        "answered_by": own_id,
        "applied": status.applied,
        "cut": status.compacted_index,
        "masters": masters.collect::<Vec<_>>(),
    }))
}

/// Resolves the member that `field` names by ID, Raft address or client address. Returns `None` if
/// the field is absent.
fn resolve_member(
    status: &ReplicaStatus,
    value: &Value,
    field: &str,
) -> Result<Option<NodeId>, ApiError> {
    let selector = match &value[field] {
        Value::Null => return Ok(None),
        Value::Number(it) => it.to_string(),
        Value::String(it) => it.clone(),
        _ => {
            return Err(ApiError::bad_request(format!(
                "{field}: expected an id or an address"
            )));
        }
    };
    let is_match = |id: &NodeId| {
        let member = member_metadata(&status.members, *id).unwrap_or_default();
        id.to_string() == selector
            || member.raft_address == selector
            || member.client_address == selector
    };
    let matching: Vec<NodeId> = status.members.ids().into_iter().filter(is_match).collect();
    match matching.as_slice() {
        [id] => Ok(Some(*id)),
        [] => Err(ApiError::new(
            StatusCode::NOT_FOUND,
            format!(
                "{selector:?} is not a member of the cluster; run `tepui master list` to see the \
                 members"
            ),
        )),
        several => Err(ApiError::bad_request(format!(
            "{field}: {selector:?} matches several masters, {several:?}; specify one by its id"
        ))),
    }
}

/// Invites the master at the given address, which must have no store yet. Idempotent: for an
/// existing member, returns its ID and role.
async fn add_member(app: &AppContext, body: &Value) -> Result<Value, ApiError> {
    let peers = &app.peers;
    let address = body["address"]
        .as_str()
        .filter(|it| it.contains(':'))
        .ok_or_else(|| {
            ApiError::bad_request("address: expected HOST:RAFT_PORT of the new master")
        })?;
    let find_by_address = |status: &ReplicaStatus| {
        let ids = status.members.ids().into_iter();
        let members = ids.filter_map(|id| Some((id, member_metadata(&status.members, id)?)));
        let mut matching = members.filter(|(_, it)| it.raft_address == address);
        matching.next()
    };
    let member_json = |id: NodeId, status: &ReplicaStatus| json!({ "id": id, "role": if status.members.is_voter(id) { "voter" } else { "learner" } });
    let channel = peers
        .security
        .connect(address)
        .await
        .map_err(|error| conflict(format!("{error:#}")))?;
    let mut client = PeerClient::new(channel).max_decoding_message_size(MAX_FRAME_BYTES);
    let greeting = client
        .greet(peers.greeting())
        .await
        .map_err(|status| conflict(format!("master {address}: {}", status.message())))?
        .into_inner();
    let remote_member = greeting.member.unwrap_or_default();
    let current_status = replica_status(peers).await?;
    if let Some((id, member)) = find_by_address(&current_status)
        && member.store_id == remote_member.store_id
        && !greeting.cluster_id.is_empty()
    {
        return Ok(member_json(id, &current_status));
    }
    if !greeting.cluster_id.is_empty() {
        return Err(conflict(format!(
            "master {address} belongs to cluster {}; only a master without state can be added: \
             start it with an empty --work_dir and --join=wait",
            greeting.cluster_id
        )));
    }
    let invitation = Invitation {
        raft_address: peers.local_info().raft_address,
    };
    client
        .invite(invitation)
        .await
        .map_err(|status| conflict(format!("master {address}: {}", status.message())))?;
    let current_status = replica_status(peers).await?;
    let ids = current_status.members.ids().into_iter();
    let mut admitted = ids.filter(|id| {
        member_metadata(&current_status.members, *id)
            .is_some_and(|it: Member| it.store_id == remote_member.store_id)
    });
    let id = admitted.next();
    id.map(|id| member_json(id, &current_status))
        .ok_or_else(|| unavailable("the master was invited, but has not joined the cluster yet"))
}

async fn remove_member(peers: &PeerContext, body: &Value) -> Result<Value, ApiError> {
    let status = replica_status(peers).await?;
    let id = resolve_member(&status, body, "master")?
        .ok_or_else(|| ApiError::bad_request("master: expected an id or an address"))?;
    let own_id = peers.local_member.get().map(|it| it.identity.node_id);
    if Some(id) == own_id {
        return Err(conflict(
            "cannot remove the leader: transfer leadership first (`tepui master transfer`)",
        ));
    }
    let members = &status.members;
    if members.voters.contains(&id) && body["force"] != true {
        let connected_peers = peers.inbound_links.lock();
        let remaining_voters: Vec<NodeId> = members
            .voters
            .iter()
            .copied()
            .filter(|it| *it != id)
            .collect();
        let connected_count = remaining_voters
            .iter()
            .filter(|it| Some(**it) == own_id || connected_peers.contains_key(it))
            .count();
        let quorum = remaining_voters.len() / 2 + 1;
        if connected_count < quorum {
            return Err(conflict(format!(
                "removing this master would lose the quorum: {connected_count} of {} remaining \
                 voters are connected, and {quorum} are required; restore the other masters \
                 first, or use --force",
                remaining_voters.len()
            )));
        }
    }
    let result =
        membership::change_membership(peers, vec![MemberChange::Remove(id)], BTreeMap::new()).await;
    result.map_err(unavailable)?;
    Ok(json!({ "removed": id }))
}

/// Raises the cluster version, provided that every voter responds and supports it. From then on,
/// the log may contain entries that make a master of an older release exit.
async fn raise_cluster_version(
    app: &AppContext,
    client: &ClientIdentity,
    body: &Value,
) -> Result<Value, ApiError> {
    let version = match &body["version"] {
        Value::Null => supported_cluster_version(),
        it => it
            .as_u64()
            .ok_or_else(|| ApiError::bad_request("version: expected a number"))?,
    };
    let peers = &app.peers;
    let status = replica_status(peers).await?;
    let own_id = peers.local_member.get().map(|it| it.identity.node_id);
    for id in status
        .members
        .voters
        .iter()
        .filter(|id| Some(**id) != own_id)
    {
        let address = member_metadata(&status.members, *id)
            .unwrap_or_default()
            .raft_address;
        let peer_error = |reason: String| conflict(format!("master {id} at {address}: {reason}"));
        let connected =
            tokio::time::timeout(GREETING_TIMEOUT, peers.security.connect(&address)).await;
        let channel = connected
            .map_err(|_| peer_error("timed out connecting".to_owned()))?
            .map_err(|error| peer_error(format!("{error:#}")))?;
        let mut client = PeerClient::new(channel).max_decoding_message_size(MAX_FRAME_BYTES);
        let greeting = tokio::time::timeout(GREETING_TIMEOUT, client.greet(peers.greeting())).await;
        let remote_member = greeting
            .map_err(|_| peer_error("timed out waiting for a response".to_owned()))?
            .map_err(|status| peer_error(status.message().to_owned()))?
            .into_inner()
            .member
            .unwrap_or_default();
        let max_version = remote_member.cluster_version.max(1);
        if max_version < version {
            return Err(conflict(format!(
                "master {id} at {address} runs release {} and supports cluster versions up to \
                 {max_version}: upgrade that master first",
                remote_member.version
            )));
        }
    }
    let request = OperatorRequest::RaiseClusterVersion { version };
    app.submit_operator_request(client, request).await?;
    Ok(json!({ "cluster_version": version }))
}

/// Transfers leadership to the given voter or, by default, to the most up-to-date connected one.
async fn transfer_leadership(peers: &PeerContext, body: &Value) -> Result<Value, ApiError> {
    let status = replica_status(peers).await?;
    let Some(membership) = peers.local_member.get() else {
        return Err(unavailable("this master has no store yet"));
    };
    let own_id = membership.identity.node_id;
    let connected_peers = peers.inbound_links.lock().clone();
    let target = match resolve_member(&status, body, "to")? {
        Some(id) if id == own_id => return Ok(json!({ "leader": own_id })),
        Some(id) if !status.members.voters.contains(&id) => {
            return Err(conflict(format!(
                "master {id} is not a voter yet and cannot become leader"
            )));
        }
        Some(id) if !connected_peers.contains_key(&id) => {
            return Err(conflict(format!(
                "master {id} is disconnected and cannot become leader"
            )));
        }
        Some(id) => id,
        None => {
            let voters = status.peers.iter().filter(|it| {
                it.id != own_id
                    && status.members.voters.contains(&it.id)
                    && connected_peers.contains_key(&it.id)
            });
            let most_current = voters.max_by_key(|it| it.matched);
            most_current
                .ok_or_else(|| conflict("no other voter is connected"))?
                .id
        }
    };
    let started_at = Instant::now();
    let mut step_down_result = membership.handle.step_down(Some(target));
    while step_down_result.is_err() && started_at.elapsed() < TRANSFER_TIMEOUT {
        tokio::time::sleep(Duration::from_millis(5)).await;
        step_down_result = membership.handle.step_down(Some(target));
    }
    let mut leader = peers.leader.subscribe();
    let new_leader = leader.wait_for(|it| it.is_some_and(|it| it != own_id));
    let new_leader = tokio::time::timeout(TRANSFER_TIMEOUT, new_leader).await;
    let new_leader = new_leader.ok().and_then(|it| it.ok().and_then(|it| *it));
    match new_leader {
        Some(leader) => Ok(json!({ "leader": leader })),
        None => {
            let role = membership::replica_status(&membership.handle)
                .await
                .map(|it| it.role);
            Err(unavailable(match role {
                Some(RaftRole::Leader { .. }) => {
                    format!(
                        "master {target} did not catch up in time; this master remains the leader"
                    )
                }
                _ => "this master stepped down, but no new leader has been elected yet".to_owned(),
            }))
        }
    }
}

/// Handles `GET /tepui/v1/backup`: streams a snapshot of all records as they are read.
pub(crate) async fn handle_backup(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    app.redirect_if_follower(&request.parts).await?;
    respond::check_method(&request.parts.method, "GET")?;
    let frames = backup::stream(&app.peers).map_err(unavailable)?;
    record(&request.client, "BACKUP", Ok(()));
    let mut response = Response::new(Body::from_stream(frames));
    if let Some(Ok(id)) = app.peers.keys.current_id().map(|it| it.to_string().parse()) {
        response.headers_mut().insert(KEY_ID_HEADER, id);
    }
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        http::HeaderValue::from_static("application/octet-stream"),
    );
    Ok(response)
}
