//! Reads the agents' total resources from the master while instances wait, to tell which apps fit
//! on no agent.

use super::{ApiState, now};
use anyhow::Result;
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use tepui_framework_runtime::{LeaderLocation, agents::read_agents};
use tepui_marathon_machine::{state::SchedulerView, unplaceable::UnplaceableApps};
use tepui_service::{http::common_endpoints::run_blocking, proto::json};
use tokio::time::Instant;

/// The shortest pause between two checks. Instances that launch sooner cause none.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause is at least this many times as long as the last check, which bounds the load on the
/// master of a large cluster.
const PAUSE_FACTOR: u32 = 50;
/// The longest pause, for example after a request has timed out.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// Keeps [`ApiState::unplaceable`] up to date. Never returns.
pub(super) async fn follow(state: &ApiState) {
    loop {
        let started_at = Instant::now();
        match check(state).await {
            Ok(apps) if apps != **state.unplaceable.borrow() => {
                state.unplaceable.send_replace(Arc::new(apps));
                state.handle().notify_view_readers();
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "cannot read the agents' resources"),
        }
        let pause = started_at.elapsed() * PAUSE_FACTOR;
        tokio::time::sleep(pause.clamp(CHECK_INTERVAL, MAX_PAUSE)).await;
    }
}

async fn check(state: &ApiState) -> Result<UnplaceableApps> {
    let (handle, now) = (state.handle(), now());
    let has_waited = |view: &SchedulerView| {
        let mut queue = view.queue.values();
        queue.any(|it| it.count > 0 && now.since(it.since) >= CHECK_INTERVAL)
    };
    let is_leader = handle.leader_location() == LeaderLocation::Local;
    let view = handle.view().filter(|it| is_leader && has_waited(it));
    let (Some(view), Some(master)) = (view, handle.master()) else {
        return Ok(UnplaceableApps::default());
    };
    // The leading master may not be among those configured at startup.
    let master = format!("{}:{}", master.hostname(), master.port);
    let api = state.operator_client.first(master);
    let agents = read_agents(&api).await?;
    let roles = if view.queue.values().all(|it| it.app.role == "*") {
        Value::Null
    } else {
        api.call("GET_ROLES", Value::Null).await?
    };
    run_blocking(move || {
        let roles = roles["get_roles"]["roles"].as_array().into_iter().flatten();
        let roles: Vec<&str> = roles.filter_map(|it| it["name"].as_str()).collect();
        let agents = json::from_value(&agents)?;
        Ok(UnplaceableApps::find(&view, agents, &roles))
    })
    .await
}
