//! Resolves the host names of the masters, which Consul needs as IP addresses.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};
use tepui_endpoints::{Masters, Table};
use tokio::{net::lookup_host, task::JoinSet, time::timeout};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Debian's hosts file gives a host's own name this address, which means nothing on other hosts.
const OWN_NAME: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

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
        for master in &mut Arc::make_mut(&mut table.masters).members {
            master.ip = self.0.get(&master.host).copied().flatten();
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
            let ip = found.filter(|it| *it != OWN_NAME).min();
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
        assert_eq!(ip, Some(Ipv4Addr::LOCALHOST.into()));
    }
}
