//! Resource offers and offer filters.

use crate::{
    AgentId, ExecutorId, FrameworkId, OfferId, Resources, Role, agent::FaultDomain,
    attribute::Attributes, framework, resources::ResourceFormat, time, wire,
};
use core::time::Duration;
use std::sync::Arc;

/// The message format that a framework supports, derived from its capabilities.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct FrameworkFormat {
    /// MULTI_ROLE: resources and offers include `allocation_info`.
    pub multi_role: bool,
    /// RESERVATION_REFINEMENT: resources use the `reservations` stack.
    pub refinement: bool,
}

impl FrameworkFormat {
    /// Returns the format that `framework` supports.
    pub fn of(framework: &framework::FrameworkInfo) -> FrameworkFormat {
        FrameworkFormat {
            multi_role: framework.multi_role,
            refinement: framework.is(framework::Capability::ReservationRefinement),
        }
    }

    /// Returns the resource format.
    pub fn resources(self) -> ResourceFormat {
        if self.refinement {
            ResourceFormat::PostRefinement
        } else {
            ResourceFormat::PreRefinement
        }
    }

    /// Converts resources to protobuf messages in this format.
    pub fn write(self, resources: &Resources) -> Vec<wire::Resource> {
        let mut messages = resources.to_wire_for(self.resources());
        if !self.multi_role {
            for message in &mut messages {
                message.allocation_info = None;
            }
        }
        messages
    }

    /// Rewrites the resources of a forwarded message in this format. The list is left unchanged if
    /// it cannot be parsed.
    pub fn rewrite(self, resources: &mut Vec<wire::Resource>) {
        if resources.is_empty() {
            return;
        }
        if let Ok(parsed) = Resources::from_wire(resources) {
            *resources = self.write(&parsed);
        }
    }
}

/// An offer of one agent's resources to one framework and role. It is valid until it is accepted,
/// declined or rescinded.
#[derive(Clone, PartialEq, Debug)]
pub struct Offer {
    /// The offer ID.
    pub id: OfferId,
    /// The framework that receives the offer.
    pub framework_id: FrameworkId,
    /// The agent that has the resources.
    pub agent_id: AgentId,
    /// The agent's host name.
    pub hostname: Arc<str>,
    /// The agent's IP address, without brackets.
    pub ip: Arc<str>,
    /// The agent's port.
    pub port: u16,
    /// The role that the resources are allocated to.
    pub role: Role,
    /// The offered resources, without the allocation role. The list is shared with its other
    /// holders.
    pub resources: Arc<Resources>,
    /// The agent's attributes.
    pub attributes: Attributes,
    /// The framework's executors on the agent.
    pub executor_ids: Vec<ExecutorId>,
    /// The agent's fault domain.
    pub domain: Option<FaultDomain>,
    /// The agent's scheduled maintenance window.
    pub unavailability: Option<wire::Unavailability>,
}

/// The URL path prefix of every agent's endpoints. The `(1)` is the actor number that Mesos
/// assigns.
pub const AGENT_PATH: &str = "/slave(1)";

impl Offer {
    /// Returns the offered resources with the allocation role set.
    pub fn allocated(&self) -> Resources {
        self.resources.allocate(&self.role)
    }

    /// Converts to the protobuf message.
    pub fn to_wire(&self, format: FrameworkFormat) -> wire::Offer {
        let role = crate::resources::allocation_info(&self.role);
        wire::Offer {
            id: self.id.to_wire(),
            framework_id: self.framework_id.to_wire(),
            agent_id: self.agent_id.to_wire(),
            hostname: self.hostname.as_ref().to_owned(),
            url: Some(agent_url(&self.hostname, &self.ip, self.port)),
            domain: self.domain.as_ref().map(FaultDomain::to_wire),
            resources: format.write(&self.allocated()),
            attributes: self.attributes.to_wire(),
            executor_ids: self.executor_ids.iter().map(ExecutorId::to_wire).collect(),
            unavailability: self.unavailability,
            allocation_info: format.multi_role.then_some(role),
        }
    }
}

/// The fragment of the agent URL in an inverse offer for an agent that is only deactivated. Its
/// tasks can keep running, whereas a drain or maintenance will end them.
pub const DEACTIVATED_FRAGMENT: &str = "deactivated";

/// Builds the agent URL included in offers and inverse offers.
pub fn agent_url(hostname: &str, ip: &str, port: u16) -> wire::Url {
    wire::Url {
        scheme: "http".into(),
        address: wire::Address {
            hostname: Some(hostname.to_owned()),
            ip: Some(ip.to_owned()),
            port: port.into(),
        },
        path: Some(AGENT_PATH.into()),
        query: Vec::new(),
        fragment: None,
    }
}

/// How long declined or unused resources are withheld from a framework.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OfferFilters {
    /// The minimum duration (`refuse_seconds`); `None` means no filter.
    pub refuse: Option<Duration>,
}

/// The filter duration used when `refuse_seconds` is absent or invalid.
pub const DEFAULT_REFUSE: Duration = Duration::from_secs(5);
/// The maximum filter duration.
pub const MAX_REFUSE: Duration = Duration::from_secs(365 * 24 * 60 * 60);

impl Default for OfferFilters {
    fn default() -> OfferFilters {
        OfferFilters {
            refuse: Some(DEFAULT_REFUSE),
        }
    }
}

impl OfferFilters {
    /// No filter.
    pub const NONE: OfferFilters = OfferFilters { refuse: None };

    /// Converts from the protobuf message. Zero means no filter, a negative or unrepresentable
    /// value means the default, and the duration is capped at one year.
    pub fn from_wire(filters: Option<&wire::Filters>) -> OfferFilters {
        let Some(filters) = filters else {
            return OfferFilters::default();
        };
        let refuse = match time::duration_from_secs(filters.refuse_seconds()) {
            None => Some(DEFAULT_REFUSE),
            Some(Duration::ZERO) => None,
            Some(it) => Some(it.min(MAX_REFUSE)),
        };
        OfferFilters { refuse }
    }

    /// Extends the filter to at least the allocation interval. A shorter filter would expire before
    /// the next allocation cycle.
    #[must_use]
    pub fn at_least(self, interval: Duration) -> OfferFilters {
        OfferFilters {
            refuse: self.refuse.map(|it| it.max(interval)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_clamped() {
        let refuse = |it| {
            let filters = wire::Filters {
                refuse_seconds: Some(it),
            };
            OfferFilters::from_wire(Some(&filters)).refuse
        };
        assert_eq!(OfferFilters::from_wire(None).refuse, Some(DEFAULT_REFUSE));
        let unset = wire::Filters {
            refuse_seconds: None,
        };
        assert_eq!(
            OfferFilters::from_wire(Some(&unset)).refuse,
            Some(DEFAULT_REFUSE)
        );
        assert_eq!(refuse(0.0), None);
        assert_eq!(refuse(-0.0), None);
        assert_eq!(refuse(2.5), Some(Duration::from_millis(2500)));
        for invalid in [-1.0, f64::NAN, f64::INFINITY, 1e300] {
            assert_eq!(refuse(invalid), Some(DEFAULT_REFUSE), "{invalid}");
        }
        assert_eq!(refuse(1e9), Some(MAX_REFUSE));
        let second = Duration::from_secs(1);
        let short = OfferFilters {
            refuse: Some(Duration::from_millis(1)),
        };
        assert_eq!(short.at_least(second).refuse, Some(second));
        assert_eq!(OfferFilters::NONE.at_least(second).refuse, None);
    }

    #[test]
    fn legacy_frameworks_get_the_pre_refinement_format() {
        let resources = Resources::parse("cpus:1;mem(a):2", "*").unwrap();
        let offer = Offer {
            id: "m-O0".into(),
            framework_id: "m-0000".into(),
            agent_id: "m-S0".into(),
            hostname: "h".into(),
            ip: "127.0.0.1".into(),
            port: 5051,
            role: "a".into(),
            resources: resources.into(),
            attributes: Attributes::default(),
            executor_ids: Vec::new(),
            domain: None,
            unavailability: None,
        };
        let old = offer.to_wire(FrameworkFormat {
            multi_role: false,
            refinement: false,
        });
        assert_eq!(old.allocation_info, None);
        assert!(old.resources.iter().all(|it| it.allocation_info.is_none()));
        #[allow(deprecated)]
        let roles: Vec<_> = old.resources.iter().map(|it| it.role.as_deref()).collect();
        assert_eq!(roles, [Some("*"), Some("a")]);
        assert!(old.resources.iter().all(|it| it.reservations.is_empty()));
        let new = offer.to_wire(FrameworkFormat {
            multi_role: true,
            refinement: true,
        });
        assert_eq!(new.allocation_info.unwrap().role(), "a");
        assert_eq!(Resources::from_wire(&new.resources), Ok(offer.allocated()));
        assert_eq!(new.resources[1].reservations.len(), 1);
    }
}
