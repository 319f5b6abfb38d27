//! Resolves the host names of the masters, which Consul needs as IP addresses.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};
use tepui_endpoints::{Masters, Table};
use tokio::{net::lookup_host, task::JoinSet, time::timeout};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The last known address of each name that was looked up.
#[derive(Debug, Default)]
pub(crate) struct MasterAddresses(BTreeMap<String, Option<IpAddr>>);

/// The results of [`look_up`].
pub(crate) type Lookups = Vec<(String, Option<IpAddr>)>;

impl MasterAddresses {
    pub(crate) fn has_tried(&self, masters: &Masters) -> bool {
        masters
            .members
            .iter()
            .all(|it| self.0.contains_key(&it.host))
    }

    /// A failed lookup keeps the earlier address.
    pub(crate) fn update(&mut self, lookups: Lookups) {
        for (name, found) in lookups {
            let known = self.0.entry(name).or_default();
            *known = found.or(*known);
        }
    }

    /// Returns the table with the addresses of its masters.
    pub(crate) fn fill_in(&self, mut table: Table) -> Table {
        // A hosts file may map a host's own name to loopback, which other hosts cannot use.
        let is_one_host = table
            .agents
            .values()
            .next()
            .is_none_or(|it| it.address.is_loopback());
        for master in &mut Arc::make_mut(&mut table.masters).members {
            master.ip = self
                .0
                .get(&master.host)
                .copied()
                .flatten()
                .filter(|it| is_one_host || !it.is_loopback());
        }
        table
    }
}

pub(crate) async fn look_up(masters: Arc<Masters>) -> Lookups {
    let lookups = masters.members.iter().map(|master| {
        let name = master.host.clone();
        async move {
            let found = timeout(LOOKUP_TIMEOUT, lookup_host((name.clone(), 0))).await;
            let found = found.into_iter().flatten().flatten().map(|it| it.ip());
            // The lowest, so that all bridges agree. IPv4 sorts first.
            let ip = found.min_by_key(|it| (it.is_loopback(), *it));
            (name, ip)
        }
    });
    lookups.collect::<JoinSet<_>>().join_all().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_endpoints::Address;

    #[tokio::test]
    async fn name_keeps_its_address_when_a_lookup_fails() {
        let mut table = Table::default();
        Arc::make_mut(&mut table.masters).members =
            Vec::from_iter(Address::parse("localhost:5050"));
        let mut addresses = MasterAddresses::default();
        assert!(!addresses.has_tried(&table.masters));
        addresses.update(look_up(table.masters.clone()).await);
        addresses.update(vec![("localhost".to_owned(), None)]);
        assert!(addresses.has_tried(&table.masters));
        let ip = addresses.fill_in(table).masters.members[0].ip;
        assert_eq!(ip, Some([127, 0, 0, 1].into()));
    }
}
