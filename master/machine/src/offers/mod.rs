//! Offers: allocation, ACCEPT, offer operations, quotas, demand, claims and preemption.

pub(crate) mod accept;
pub(crate) mod allocation;
pub(crate) mod claim_reports;
pub(crate) mod claims;
pub(crate) mod demand;
mod demand_report;
pub(crate) mod explain;
mod gangs;
pub(crate) mod guarantees;
mod hints;
pub(crate) mod holds;
pub(crate) mod idle_offers;
pub(crate) mod inverse_offer_table;
pub(crate) mod offer_operations;
pub(crate) mod offer_table;
pub(crate) mod offer_turns;
pub(crate) mod operation_status;
pub(crate) mod oversubscription;
pub(crate) mod preemption;
mod preemption_settings;
mod release_offers;
pub(crate) mod roles;
pub(crate) mod room_plan;
pub(crate) mod room_search;
pub(crate) mod shortlists;
pub(crate) mod victims;
