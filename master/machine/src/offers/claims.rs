//! The claims on agents: room that is withheld for one framework in one role, for a bounded time.
//! They do not outlive the leader term. See `docs/internals/decisions/0036-demand-and-claims.md`.

use core::time::Duration;
use std::collections::BTreeMap;

use tepui_allocator::Claim;
use tepui_model::id::{AgentId, FrameworkId};
use tepui_model::resources::{Quantities, Resources};
use tepui_model::role::Role;
use tepui_model::time::Instant;
use tepui_workload::request::KEPT_ROOM_TIME;
use tepui_workload::scheduler::{Feature, claims_gateway};

use crate::machine::Machine;
use crate::offers::demand::DemandId;

/// How long a connected framework has to say that it still needs kept room.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);

/// Room that is freed within this time forms one claim, which bounds their number on an agent.
const MERGE_TIME: Duration = Duration::from_millis(500);

/// How long freed room stays claimed after its victims should have ended.
pub(crate) const CLAIM_MARGIN: Duration = Duration::from_secs(15);

/// Why room is withheld.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimPurpose {
    /// The framework is expected to need it, and has until then to say so.
    Kept { confirm_by: Instant },
    /// It is being freed for one instance of a demand.
    Demand(DemandId),
    /// It is being freed for a guarantee that would otherwise be lent again at once.
    Guarantee,
}

/// A claim, with its purpose and its end.
#[derive(Debug)]
pub(crate) struct TimedClaim {
    pub(crate) room: Claim,
    pub(crate) purpose: ClaimPurpose,
    pub(crate) expires_at: Instant,
}

impl TimedClaim {
    fn is_of(&self, framework_id: &FrameworkId, role: &Role) -> bool {
        self.room.framework == *framework_id && self.room.role == *role
    }

    pub(crate) fn is_kept_for(&self, framework_id: &FrameworkId, role: &Role) -> bool {
        matches!(self.purpose, ClaimPurpose::Kept { .. }) && self.is_of(framework_id, role)
    }
}

/// The claims on each agent that has any, oldest first.
pub(crate) type ClaimTable = BTreeMap<AgentId, Vec<TimedClaim>>;

/// Returns the amounts that claims and quotas apply to.
pub(crate) fn unreserved_amounts(resources: &Resources) -> Quantities {
    let unreserved = resources.filter(|it| it.is_unreserved() && !it.revocable);
    unreserved.quantities()
}

/// Removes up to `wanted` from `pool`, and returns what it removed.
fn take_from(pool: &mut Quantities, wanted: &Quantities) -> Quantities {
    let taken = wanted.iter();
    let taken = taken.map(|(name, amount)| (name.clone(), amount.min(pool.get(name))));
    let taken = taken.collect();
    pool.saturating_sub(&taken);
    taken
}

impl Machine {
    /// Changes the claims on an agent, and passes the result to the allocator. Returns whether it
    /// differs.
    pub(crate) fn edit_claims(
        &mut self,
        agent_id: &AgentId,
        edit: impl FnOnce(&mut Machine, &mut Vec<TimedClaim>),
    ) -> bool {
        let mut claims = self.claims.remove(agent_id).unwrap_or_default();
        edit(self, &mut claims);
        claims.retain(|it| !it.room.amounts.is_empty());
        let rooms = claims.iter().map(|it| it.room.clone());
        let has_changed = self.allocator.set_claims(agent_id, rooms.collect());
        if !claims.is_empty() {
            self.claims.insert(agent_id.clone(), claims);
        }
        has_changed
    }

    /// Keeps the room of a service's ended task or executor. A REQUEST after the status update would
    /// be too late.
    pub(crate) fn keep_freed_room(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        resources: &Resources,
    ) {
        if self.has_feature(framework_id, Feature::KeptRoom)
            && let Some(role) = resources.iter().find_map(|it| it.allocation_role.clone())
        {
            let room = Claim {
                framework: framework_id.clone(),
                role,
                amounts: unreserved_amounts(resources),
            };
            if self.may_keep(&room) {
                self.keep_room(agent_id, room);
            }
        }
    }

    /// Returns whether the role could use all of its kept room, with `room`, within its quota limit.
    /// Otherwise short tasks on one agent after another could withhold the whole cluster.
    fn may_keep(&self, room: &Claim) -> bool {
        let info = self.framework_infos.get(&room.framework);
        // The service scheduler gives up the room that it does not need.
        if info.is_some_and(|info| claims_gateway(&info.wire)) || self.state.quotas().len() == 0 {
            return true;
        }
        let mut kept = room.amounts.clone();
        for claim in self.claims.values().flatten() {
            if matches!(claim.purpose, ClaimPurpose::Kept { .. }) && claim.room.role == room.role {
                kept.add(&claim.room.amounts);
            }
        }
        self.allocator.is_within_limits(&room.role, &kept)
    }

    /// Withholds room briefly, and longer if the framework confirms that it needs it.
    pub(crate) fn keep_room(&mut self, agent_id: &AgentId, room: Claim) {
        let (confirm_by, expires_at) = (self.now + CONFIRMATION_TIME, self.now + KEPT_ROOM_TIME);
        self.edit_claims(agent_id, |_, claims| {
            let recent = claims.iter_mut().rfind(|it| {
                it.is_kept_for(&room.framework, &room.role)
                    && expires_at < it.expires_at + MERGE_TIME
            });
            match recent {
                Some(recent) => recent.room.amounts.add(&room.amounts),
                None => claims.push(TimedClaim {
                    room,
                    purpose: ClaimPurpose::Kept { confirm_by },
                    expires_at,
                }),
            }
        });
    }

    /// Ends the claims whose room a framework has taken.
    pub(crate) fn use_claims(
        &mut self,
        framework_id: &FrameworkId,
        role: &Role,
        agent_id: &AgentId,
        mut used: Quantities,
    ) {
        if !self.claims.contains_key(agent_id) {
            return;
        }
        self.edit_claims(agent_id, |machine, claims| {
            for claim in claims.iter_mut().filter(|it| it.is_of(framework_id, role)) {
                let is_divisible = !matches!(claim.purpose, ClaimPurpose::Demand(_));
                if is_divisible || used.contains(&claim.room.amounts) {
                    let taken = take_from(&mut used, &claim.room.amounts);
                    claim.room.amounts.saturating_sub(&taken);
                    if let ClaimPurpose::Demand(id) = claim.purpose {
                        machine.demands.reset_backoff(framework_id, id);
                    }
                }
            }
        });
    }

    /// Ends the claims that have expired or are no longer needed.
    pub(crate) fn prune_claims(&mut self) {
        let mut confirmed = self.demands.kept_room();
        let mut wanted = self.demands.counts();
        let mut unused: BTreeMap<DemandId, Vec<AgentId>> = BTreeMap::new();
        let mut is_needed = |machine: &Machine, agent_id: &AgentId, claim: &mut TimedClaim| {
            let (now, room) = (machine.now, &mut claim.room);
            match &mut claim.purpose {
                ClaimPurpose::Demand(id) if claim.expires_at <= now => {
                    unused.entry(*id).or_default().push(agent_id.clone())
                }
                ClaimPurpose::Demand(id) => match wanted.get_mut(id) {
                    Some(count @ 1..) => *count -= 1,
                    _ => return false,
                },
                ClaimPurpose::Guarantee => {}
                ClaimPurpose::Kept { confirm_by } => {
                    if !machine.frameworks.is_connected(&room.framework) {
                        *confirm_by = now + CONFIRMATION_TIME;
                    } else if *confirm_by <= now {
                        let key = (agent_id.clone(), room.framework.clone(), room.role.clone());
                        room.amounts = take_from(confirmed.entry(key).or_default(), &room.amounts);
                    }
                }
            }
            now < claim.expires_at && machine.is_framework_live(&room.framework)
        };
        for agent_id in Vec::from_iter(self.claims.keys().cloned()) {
            let has_changed = self.edit_claims(&agent_id, |machine, claims| {
                let is_offerable = machine.is_offerable(&agent_id);
                claims.retain_mut(|it| {
                    // Kept room outlasts a restart of its agent.
                    (is_offerable || matches!(it.purpose, ClaimPurpose::Kept { .. }))
                        && is_needed(machine, &agent_id, it)
                });
            });
            if has_changed {
                self.allocation_schedule.trigger(self.now);
            }
        }
        self.demands.back_off(unused, self.now);
    }

    /// Gives a framework whose subscription has ended time to confirm its kept room again.
    pub(crate) fn await_confirmation(&mut self, framework_id: &FrameworkId) {
        for claim in self.claims.values_mut().flatten() {
            if let ClaimPurpose::Kept { confirm_by } = &mut claim.purpose
                && claim.room.framework == *framework_id
            {
                *confirm_by = self.now + CONFIRMATION_TIME;
            }
        }
    }
}
