//! What a scheduler subscribes with, and how it changes its roles and suppresses offers.

use super::{CallContext, RoleDemand, SchedulerClient, SimFramework};
use crate::{core::SimContext, trace::note, workload::WorkloadKind};
use tepui_model::wire::{
    self,
    framework_info::capability::Type as Capability,
    scheduler::{
        self,
        attribute_constraint::{self, predicate, predicate::Predicate, selector::Selector},
        offer_constraints::{RoleConstraints, role_constraints::Group},
    },
};
use tepui_scheduler_machine as machine;

impl SimFramework {
    pub(super) fn framework_info(&self, roles: Vec<String>) -> wire::FrameworkInfo {
        let mut capabilities = vec![
            Capability::MultiRole,
            Capability::ReservationRefinement,
            Capability::TaskKillingState,
            Capability::SharedResources,
        ];
        if self.style.partition_aware {
            capabilities.push(Capability::PartitionAware);
        }
        let capability = |it: Capability| wire::framework_info::Capability {
            r#type: Some(it as i32),
        };
        wire::FrameworkInfo {
            user: "nobody".to_owned(),
            name: format!("framework {}", self.number),
            id: self
                .store
                .id
                .clone()
                .map(|value| wire::FrameworkId { value }),
            failover_timeout: Some(self.style.failover_timeout_secs as f64),
            roles,
            principal: Some(self.principal()),
            capabilities: capabilities.into_iter().map(capability).collect(),
            ..wire::FrameworkInfo::default()
        }
    }

    /// Returns the framework's principal.
    pub fn principal(&self) -> String {
        if self.style.kind.is_built_in() {
            self.state_principal().to_owned()
        } else {
            format!("principal{}", self.number)
        }
    }

    /// Picks the roles: the configured one, and for an erratic framework sometimes also a subrole.
    fn draw_roles(&mut self) -> Vec<String> {
        let first = self.style.role.clone();
        if self.style.kind == WorkloadKind::Rough && self.random.chance(500) {
            vec![format!("{first}/more"), first]
        } else {
            vec![first]
        }
    }

    pub(super) fn draw_demand(&mut self) -> RoleDemand {
        RoleDemand {
            roles: self.draw_roles(),
            suppressed: self.style.kind == WorkloadKind::Rough && self.random.chance(200),
        }
    }

    /// Subscribes through the third-party client, which may ask for different roles on each
    /// attempt.
    pub(super) fn subscribe(&mut self, core: &mut SimContext, attempt: u64) {
        let demand = self.draw_demand();
        let (handle, info) = (
            self.framework_handle(),
            self.framework_info(demand.roles.clone()),
        );
        let Some(process) = &mut self.process else {
            return;
        };
        let SchedulerClient::ThirdParty(client) = &mut process.client else {
            return;
        };
        if !client.is_attempt_due(attempt) {
            return;
        }
        process.roles = demand.roles.iter().cloned().collect();
        (process.suppressed_since_subscribe, process.suppressed) =
            (demand.suppressed, demand.suppressed);
        let suppressed_roles = if demand.suppressed {
            demand.roles
        } else {
            Vec::new()
        };
        let mut call = machine::call::subscribe(info, suppressed_roles);
        if let (Some(subscribe), Some(rack)) = (&mut call.subscribe, self.style.rack) {
            let roles = subscribe.framework_info.roles.iter();
            subscribe.offer_constraints = Some(scheduler::OfferConstraints {
                role_constraints: roles
                    .map(|it| (it.clone(), rack_constraint(rack)))
                    .collect(),
            });
        }
        client.subscribe(core, handle, &call);
    }

    /// Randomly suppresses offers, revives them, or changes roles.
    pub(super) fn vary_demand(&mut self, core: &mut SimContext) {
        let Some(process) = &mut self.process else {
            return;
        };
        if !core.workload_stopped && self.random.chance(50) {
            self.change_roles(core);
            return;
        }
        let toggles = if process.suppressed {
            self.random.chance(400)
        } else {
            !core.workload_stopped && self.random.chance(100)
        };
        if !toggles {
            return;
        }
        let call = if process.suppressed {
            machine::call::revive(Vec::new())
        } else {
            machine::call::suppress(Vec::new())
        };
        let demand = RoleDemand {
            // Empty means unchanged. A queued UPDATE_FRAMEWORK may replace the roles before this
            // call.
            roles: Vec::new(),
            suppressed: !process.suppressed,
        };
        note!(core, self.host(), "sends {}", call.r#type().as_str_name());
        self.send_demand_change(core, call, demand);
    }

    fn send_demand_change(
        &mut self,
        core: &mut SimContext,
        call: scheduler::Call,
        demand: RoleDemand,
    ) {
        if let Some(process) = &mut self.process {
            process.roles.extend(demand.roles.iter().cloned());
            (process.suppressed_since_subscribe, process.suppressed) = (false, demand.suppressed);
            process.pending_changes += 1;
        }
        self.send_call(core, call, CallContext::DemandChange(demand));
    }

    /// Adds roles to those that the framework is known to have.
    pub(super) fn add_roles(&mut self, roles: &[String]) {
        if let Some(process) = &mut self.process {
            process.roles.extend(roles.iter().cloned());
            process
                .acknowledged_demand
                .roles
                .extend(roles.iter().cloned());
        }
    }

    fn change_roles(&mut self, core: &mut SimContext) {
        let roles = self.draw_roles();
        let info = self.framework_info(roles.clone());
        note!(core, self.host(), "changes its roles to {:?}", info.roles);
        let call = machine::call::update_framework(info, Vec::new());
        let suppressed = false;
        self.send_demand_change(core, call, RoleDemand { roles, suppressed });
    }
}

/// Returns an offer constraint that selects the agents of one rack.
fn rack_constraint(rack: usize) -> RoleConstraints {
    let selector = Selector::AttributeName("rack".to_owned());
    let value = rack.to_string();
    let predicate = Predicate::TextEquals(predicate::TextEquals { value });
    let constraint = scheduler::AttributeConstraint {
        selector: attribute_constraint::Selector {
            selector: Some(selector),
        },
        predicate: attribute_constraint::Predicate {
            predicate: Some(predicate),
        },
    };
    RoleConstraints {
        groups: vec![Group {
            attribute_constraints: vec![constraint],
        }],
    }
}
