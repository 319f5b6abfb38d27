//! Virtual networks, without I/O: the [`Table`] that the leading master keeps and sends to agents,
//! and the commands that put a [`host`] and its [`firewall`] on them. A [`probe`] checks the result. Also the
//! host's own [`bridge`], the addresses at which tasks find [`dns`], and the rules for the tasks of [`teams`].
//!
//! # Invariants
//! - No two networks overlap, and no two hosts have the same slot.
//! - A host keeps its slot, and so its subnets, while it has an agent that may return.
//! - Commands contain only numbers, addresses and the names of the host's own links.

pub mod addresses;
pub mod bridge;
pub mod dns;
pub mod firewall;
pub mod flows;
pub mod host;
mod messages;
mod pool;
pub mod probe;
mod table;
pub mod teams;

pub use messages::{read_findings, read_report, report_message, report_with_findings};
pub use pool::Pool;
pub use table::{Change, Lease, Network, NewNetwork, Table, Update, host_address};

use std::collections::BTreeMap;

/// The UDP port of VXLAN, unless a network has its own.
pub const PORT: u16 = 4789;

/// The networks that an agent knows, each with the reason if it cannot start tasks on it.
pub type Report = BTreeMap<String, Option<String>>;

/// What an agent's probes have found on each network. Older agents send none.
pub type Findings = BTreeMap<String, probe::Finding>;

#[cfg(test)]
mod tests;
