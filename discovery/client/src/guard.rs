//! Decides which table a program serves, and whether it is stale. It does no I/O and reads no
//! clock: times are durations since the program started.

use crate::{Status, restore::Restore};
use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};
use tepui_endpoints::{EndpointState, Protocol, Table, Task, consumers::KeptTable};

/// A table is stale this long after its stream has ended. An election is usually over by then. A
/// silent stream ends after 4 s, so a balancer that is cut off knows it when its lease ends.
const STALE_AFTER: Duration = Duration::from_secs(6);
/// Kept endpoints are given up after this many probes in a row without an answer.
pub(crate) const MAX_SILENT_PROBES: u8 = 3;

/// Addresses to connect to. The result is whether any of them accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Probe {
    /// A service's key, or `None` for the whole table.
    pub service: Option<Arc<str>>,
    pub addresses: Vec<SocketAddr>,
}

/// Returns a task's TCP endpoints.
pub(crate) fn tcp_addresses(task: &Task) -> impl Iterator<Item = SocketAddr> {
    let endpoints = task.endpoints.iter();
    let endpoints = endpoints.filter(|it| it.protocol == Protocol::Tcp);
    endpoints.map(|it| it.socket_address())
}

/// Returns the first TCP endpoint of each ready task of a service.
pub fn ready_addresses<'a>(
    table: &'a Table,
    service: &Arc<str>,
) -> impl Iterator<Item = SocketAddr> + use<'a> {
    let ready = table.tasks_of(service);
    let ready = ready.filter(|it| it.state == EndpointState::Ready);
    ready.filter_map(|it| tcp_addresses(it).next())
}

#[derive(Clone, Copy, Debug, Default)]
enum Contact {
    #[default]
    Never,
    Since(Duration),
    LostAt(Duration),
}

/// The table of another cluster, which is not served.
#[derive(Debug)]
struct Offer {
    table: Table,
    silent_probes: u8,
    is_connected: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Guard {
    served: Option<Table>,
    /// The contact with the cluster of `served`.
    contact: Contact,
    offer: Option<Offer>,
    restore: Option<Restore>,
    /// The cluster whose table was given up last.
    replaced: Option<String>,
}

impl Guard {
    pub fn new(saved: Option<Table>) -> Guard {
        Guard {
            served: saved,
            ..Guard::default()
        }
    }

    pub fn table(&self) -> Option<&Table> {
        self.served.as_ref()
    }

    /// Returns whether a master has sent the served table since the start.
    pub fn has_had_contact(&self) -> bool {
        !matches!(self.contact, Contact::Never)
    }

    /// Takes a table from a master.
    pub fn receive(&mut self, now: Duration, table: Table) {
        let own = self.served.as_ref().map(|it| &it.masters.cluster_id);
        let is_own = own.is_none_or(|it| it.is_empty() || *it == table.masters.cluster_id);
        if is_own {
            return self.follow(now, table);
        }
        if own.is_some_and(|it| table.masters.replaces.contains(it)) {
            return self.change_cluster(now, table);
        }
        let silent_probes = self.offer.take().map_or(0, |it| it.silent_probes);
        self.disconnect(now);
        self.offer = Some(Offer {
            table,
            silent_probes,
            is_connected: true,
        });
    }

    /// Notes that the stream of tables has ended.
    pub fn disconnect(&mut self, now: Duration) {
        if let Contact::Since(_) = self.contact {
            self.contact = Contact::LostAt(now);
        }
        if let Some(offer) = &mut self.offer {
            (offer.is_connected, offer.silent_probes) = (false, 0);
        }
    }

    fn change_cluster(&mut self, now: Duration, table: Table) {
        self.replaced = self.served.take().map(|it| it.masters.cluster_id.clone());
        self.restore = None;
        self.follow(now, table);
    }

    fn follow(&mut self, now: Duration, table: Table) {
        self.offer = None;
        if !matches!(self.contact, Contact::Since(_)) {
            self.contact = Contact::Since(now);
        }
        // A master of an earlier release sends no incarnation.
        let incarnation = table.masters.incarnation;
        let earlier = self.served.as_ref().filter(|it| {
            let both = it.masters.incarnation.zip(incarnation);
            both.is_some_and(|(old, new)| old != new)
        });
        let Some(earlier) = earlier else {
            (self.served, self.restore) = (Some(table), None);
            return;
        };
        match &mut self.restore {
            Some(restore) if restore.incarnation() == incarnation => restore.receive(table),
            restore => *restore = Some(Restore::new(now, earlier.clone(), table)),
        }
        self.merge_restored(now);
    }

    fn merge_restored(&mut self, now: Duration) {
        if let Some(restore) = &mut self.restore {
            self.served = Some(restore.merge(now));
        }
        self.restore.take_if(|it| it.kept().services == 0);
    }

    /// Returns the probes that tell whether kept endpoints are still in use.
    pub fn probes(&self) -> Vec<Probe> {
        match (&self.served, &self.offer, &self.restore) {
            (Some(served), Some(offer), _) if offer.is_connected => vec![Probe {
                service: None,
                addresses: old_addresses(served, &offer.table),
            }],
            (_, None, Some(restore)) => restore.probes(),
            _ => Vec::new(),
        }
    }

    /// Takes the results of [`Guard::probes`].
    pub fn note_probes(&mut self, now: Duration, results: &[(Option<Arc<str>>, bool)]) {
        for (service, answers) in results {
            match (service, &mut self.offer, &mut self.restore) {
                (None, Some(offer), _) if offer.is_connected => {
                    offer.silent_probes = if *answers { 0 } else { offer.silent_probes + 1 };
                }
                (Some(service), None, Some(restore)) => restore.note_probe(service, *answers),
                _ => {}
            }
        }
        let is_due = |it: &mut Offer| it.silent_probes >= MAX_SILENT_PROBES;
        match self.offer.take_if(is_due) {
            Some(offer) => self.change_cluster(now, offer.table),
            None => self.merge_restored(now),
        }
    }

    pub fn status(&self, now: Duration) -> Status {
        let seconds = |since| Some(now.saturating_sub(since).as_secs());
        let (is_stale, connected_seconds, disconnected_seconds) = match self.contact {
            Contact::Never => (true, None, seconds(Duration::ZERO)),
            Contact::Since(since) => (false, seconds(since), None),
            Contact::LostAt(at) => (now >= at + STALE_AFTER, None, seconds(at)),
        };
        let cluster_id = |it: &Table| it.masters.cluster_id.clone();
        let whole = self.served.as_ref().filter(|_| self.offer.is_some());
        let whole = whole.map(|it| KeptTable {
            id: cluster_id(it),
            is_restore: false,
            services: it.services.len(),
        });
        Status {
            stale: is_stale || self.offer.is_some(),
            cluster_id: self.served.as_ref().map(cluster_id),
            connected_seconds,
            disconnected_seconds,
            other_cluster_id: self.offer.as_ref().map(|it| cluster_id(&it.table)),
            kept: whole.or_else(|| self.restore.as_ref().map(Restore::kept)),
            replaced_cluster_id: self.replaced.clone(),
            save_error: None,
        }
    }
}

/// Returns the addresses at which an answer shows that a task of `old` still runs. An agent stands
/// in for its tasks that have no TCP port. What the `new` cluster uses answers for another reason.
fn old_addresses(old: &Table, new: &Table) -> Vec<SocketAddr> {
    let agent_address = |it: &tepui_endpoints::Agent| SocketAddr::new(it.address, it.port);
    let ready = old.tasks.values();
    let ready = ready.filter(|it| it.state == EndpointState::Ready);
    let mut addresses = BTreeSet::new();
    for task in ready {
        addresses.extend(tcp_addresses(task));
        if tcp_addresses(task).next().is_none() {
            addresses.extend(old.agents.get(&task.agent_id).map(|it| agent_address(it)));
        }
    }
    let of_tasks = new.tasks.values().flat_map(|it| tcp_addresses(it));
    for address in of_tasks.chain(new.agents.values().map(|it| agent_address(it))) {
        addresses.remove(&address);
    }
    addresses.into_iter().collect()
}
