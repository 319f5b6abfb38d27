//! `--gang`: collects offers until all tasks fit, and stops all of them when one fails.
//!
//! The master holds room for a waiting gang. So the run keeps offers only for a short round, and then
//! returns them, which leaves the rest of the cluster to other frameworks.

use super::{TaskRunner, placement};
use anyhow::Result;
use serde_json::Value;
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tepui_framework_machine::{
    gang::{Gang, Member},
    gang_fit::ClusterTotals,
};
use tepui_model::Resources;
use tepui_operator_api::Api;
use tepui_scheduler_api::{call, v1};
use tepui_workload::{demand::WorkloadDemand, room::Room};
use tokio::time::Instant;
use uuid::Uuid;

/// The length of a round. The master rescinds offers that are older than a second, and a launch that
/// crossed that would fail the gang.
const ROUND: Duration = Duration::from_millis(500);
/// The least time between two rounds. It varies, so that the rounds of two runs do not always overlap.
const PAUSE: Duration = Duration::from_millis(500);
/// Timeout for reading the cluster's totals.
const FIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The offers of a gang that waits.
#[derive(Default)]
pub(super) struct OfferRound {
    pub(super) offers: Vec<v1::Offer>,
    /// When the round or the pause ends.
    pub(super) ends_at: Option<Instant>,
    is_paused: bool,
}

impl TaskRunner<'_> {
    pub(super) fn pending_workload(&self) -> WorkloadDemand {
        WorkloadDemand {
            pending: self.pending_tasks(),
            ..self.spec.demand(self.options, "")
        }
    }

    /// Adds offers to the round, and launches the gang if it fits.
    pub(super) async fn collect(&mut self, offers: Vec<v1::Offer>) -> Result<()> {
        self.round.offers.extend(offers);
        if !self.round.is_paused && self.pending_tasks() > 0 {
            self.round.ends_at.get_or_insert(Instant::now() + ROUND);
            let Some(members) = self.place_members().await? else {
                self.return_useless_offers().await;
                return Ok(());
            };
            self.round.ends_at = None;
            self.launch_members(members).await?;
        }
        self.decline_offers(|_| true).await;
        Ok(())
    }

    /// Ends a round or a pause.
    pub(super) async fn advance_round(&mut self) {
        self.decline_offers(|_| true).await;
        self.round.is_paused = !self.round.is_paused;
        let pause = PAUSE + PAUSE * u32::from(Uuid::new_v4().as_bytes()[0]) / 256;
        self.round.ends_at = self.round.is_paused.then(|| Instant::now() + pause);
        if !self.round.is_paused
            && let Ok(permit) = self.driver.reserve().await
        {
            permit.call(call::revive(Vec::new()));
        }
    }

    /// Declines the offers of agents that lack room for one member. Such an agent may be held for
    /// another gang, which needs the ports in these offers: a hold does not cover ports.
    async fn return_useless_offers(&mut self) {
        let mut free = BTreeMap::<String, Room>::new();
        for offer in &self.round.offers {
            let room = free.entry(offer.agent_id.value.clone()).or_default();
            *room = *room + placement::room_of(offer);
        }
        let needs = placement::needs(self.options);
        self.decline_offers(|it| !free[&it.agent_id.value].covers(needs))
            .await;
    }

    async fn decline_offers(&mut self, filter: impl FnMut(&mut v1::Offer) -> bool) {
        let ids = Vec::from_iter(self.round.offers.extract_if(.., filter).map(|it| it.id));
        if !ids.is_empty()
            && let Ok(permit) = self.driver.reserve().await
        {
            permit.call(call::decline(ids, None));
        }
    }

    /// Returns for each task what is left for it of its agent's offers, if all fit.
    async fn place_members(&mut self) -> Result<Option<Vec<v1::Offer>>> {
        let mut agents = BTreeMap::<&str, v1::Offer>::new();
        for offer in &self.round.offers {
            (agents.entry(&offer.agent_id.value))
                .and_modify(|it| it.resources.extend_from_slice(&offer.resources))
                .or_insert_with(|| offer.clone());
        }
        let mut agents = Vec::from_iter(agents.into_values());
        placement::sort_offers(&mut agents, self.options, &[]);
        let (mut agents, mut members) = (VecDeque::from(agents), Vec::new());
        while members.len() < self.tasks.len() {
            let Some(mut offer) = agents.pop_front() else {
                return Ok(None);
            };
            if self.fits(&offer).await {
                members.push(offer.clone());
                let (task, _) = self.spec.build_task(self.options, "", &offer);
                let role = self.options.role.as_str().into();
                let used = Resources::from_wire(&task.resources)?.allocate(&role);
                offer.resources = Resources::from_wire(&offer.resources)?
                    .difference(&used)
                    .to_wire();
                agents.push_back(offer);
            }
        }
        Ok(Some(members))
    }

    async fn launch_members(&mut self, offers: Vec<v1::Offer>) -> Result<()> {
        let members = Vec::from_iter(offers.iter().map(|offer| {
            let ip = offer.url.as_ref().and_then(|it| it.address.ip.as_ref());
            Member {
                address: ip.unwrap_or(&offer.hostname).clone(),
                ports: self.spec.gang_ports(offer),
            }
        }));
        let key = || format!("{}{}", Uuid::new_v4(), Uuid::new_v4());
        let gang = Gang::new(&members, self.options.mpi.then(key));
        let (mut by_agent, mut readers) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for (index, offer) in offers.iter().enumerate() {
            let (mut task, reader) = self.assign(index, offer)?;
            gang.prepare(index as u32, &mut task);
            by_agent
                .entry(&offer.agent_id.value)
                .or_default()
                .push(task);
            readers.push(reader);
        }
        self.demand.before_launch(0).await;
        let mut responses = Vec::new();
        for (agent, tasks) in by_agent {
            let offers = self
                .round
                .offers
                .extract_if(.., |it| it.agent_id.value == *agent);
            let accept = call::accept(
                offers.map(|it| it.id).collect(),
                vec![call::launch(tasks)],
                None,
            );
            responses.push(self.driver.reserve().await?.call_with_response(accept));
        }
        futures_util::future::try_join_all(responses).await?;
        for (index, reader) in readers.into_iter().enumerate() {
            self.follow_output(index, reader);
        }
        Ok(())
    }

    /// Stops a gang, because the task with this index has failed.
    pub(super) fn fail_gang(&mut self, index: usize) {
        if self.options.is_gang() && self.failed_member.is_none() {
            self.failed_member = Some(index);
            if !self.is_done() && *self.interrupted.borrow() == 0 {
                eprintln!(
                    "tepui: {} has failed; stopping the gang",
                    self.tasks[index].id
                );
                self.send_kills();
            }
        }
    }
}

/// Returns why a gang waits.
pub(super) async fn explain_pending(api: &Api, gang: &WorkloadDemand) -> String {
    let never = explain_never(api, gang).await;
    never.unwrap_or_else(|| format!("the gang needs room for all {} tasks at once", gang.pending))
}

async fn explain_never(api: &Api, gang: &WorkloadDemand) -> Option<String> {
    let reads = futures_util::future::join(
        api.call("GET_AGENTS", Value::Null),
        api.master("/roles", &[]),
    );
    let (agents, roles) = tokio::time::timeout(FIT_TIMEOUT, reads).await.ok()?;
    let agents = tepui_proto::json::from_value(&agents.ok()?["get_agents"]).ok()?;
    ClusterTotals::new(agents, &roles.ok()?)?.explain(gang)
}
