//! Allocation of service ports, by which load balancers identify apps.

use crate::App;
use imbl::OrdMap;
use std::{ops::RangeInclusive, sync::Arc};

/// The service ports of all apps.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServicePorts {
    /// The number of apps that use each port.
    ref_counts: OrdMap<u32, u32>,
    /// No assignable port below this one is free.
    search_start: u32,
}

impl ServicePorts {
    /// Collects the service ports of the given apps.
    pub fn from_apps<'a>(apps: impl IntoIterator<Item = &'a Arc<App>>) -> ServicePorts {
        let mut ports = ServicePorts::default();
        apps.into_iter().for_each(|it| ports.reserve(it));
        ports
    }

    /// Returns whether any app has this port.
    pub(crate) fn contains(&self, port: u32) -> bool {
        self.ref_counts.contains_key(&port)
    }

    /// Marks an app's non-zero service ports as used.
    pub(super) fn reserve(&mut self, app: &App) {
        for port in app.service_ports().filter(|it| *it != 0) {
            *self.ref_counts.entry(port).or_default() += 1;
        }
    }

    /// Releases an app's service ports.
    pub(super) fn release(&mut self, app: &App) {
        for port in app.service_ports() {
            match self.ref_counts.get_mut(&port) {
                Some(apps) if *apps > 1 => *apps -= 1,
                _ => drop(self.ref_counts.remove(&port)),
            }
            self.search_start = self.search_start.min(port);
        }
    }

    /// Returns the lowest free port in a range.
    fn lowest_free(&mut self, range: &RangeInclusive<u16>) -> Option<u32> {
        let first = u32::from(*range.start()).max(self.search_start);
        let taken = self.ref_counts.range(first..).map(|(port, _)| *port);
        let gap = taken.zip(first..).find(|(taken, port)| taken != port);
        // Without a gap, the first free port follows the last used one.
        let after_last =
            || first + u32::try_from(self.ref_counts.range(first..).count()).unwrap_or(0);
        let free = gap.map_or_else(after_last, |(_, port)| port);
        self.search_start = free;
        (free <= u32::from(*range.end())).then_some(free)
    }

    /// Replaces each service port 0 of an app, first with a port that its previous definition used
    /// and the new one does not, then with a free port. Returns `false` if the range is exhausted.
    pub(super) fn assign(
        &mut self,
        app: &mut App,
        before: Option<&App>,
        range: &RangeInclusive<u16>,
    ) -> bool {
        let mut ports: Vec<u32> = app.service_ports().collect();
        let was_assigned = |it: &u32| u16::try_from(*it).is_ok_and(|it| range.contains(&it));
        let before = before.into_iter().flat_map(App::service_ports);
        let reusable = before.filter(|it| was_assigned(it) && !ports.contains(it));
        let mut reusable = reusable.collect::<Vec<_>>().into_iter();
        for port in ports.iter_mut().filter(|it| **it == 0) {
            let Some(assigned) = reusable.next().or_else(|| self.lowest_free(range)) else {
                return false;
            };
            *self.ref_counts.entry(assigned).or_default() += 1;
            *port = assigned;
        }
        app.set_service_ports(&ports);
        true
    }
}

impl App {
    /// Returns the app's service ports in the order of its port mappings or definitions. 0 marks a
    /// port that has yet to be assigned. Pods have none.
    pub fn service_ports(&self) -> impl Iterator<Item = u32> {
        let mappings = self.container.iter().flat_map(|it| &it.port_mappings);
        let mappings = mappings.flatten().map(|it| u32::from(it.service_port));
        let definitions = self.port_definitions.iter().flatten().map(|it| it.port);
        mappings.chain(definitions).filter(|_| !self.is_pod())
    }

    fn set_service_ports(&mut self, ports: &[u32]) {
        let mut ports = ports.iter().copied();
        let containers = self.container.iter_mut();
        let mappings = containers.flat_map(|it| &mut it.port_mappings).flatten();
        for (mapping, port) in mappings.zip(ports.by_ref()) {
            mapping.service_port = u16::try_from(port).unwrap_or_default();
        }
        for (definition, port) in self.port_definitions.iter_mut().flatten().zip(ports) {
            definition.port = port;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocates_lowest_free_port() {
        let mut ports = ServicePorts::default();
        let range = 10..=13;
        let allocate = |ports: &mut ServicePorts| {
            let port = ports.lowest_free(&range)?;
            ports.ref_counts.insert(port, 1);
            Some(port)
        };
        ports.ref_counts.insert(11, 1);
        ports.ref_counts.insert(9, 1);
        let first = [
            allocate(&mut ports),
            allocate(&mut ports),
            allocate(&mut ports),
        ];
        assert_eq!(first, [Some(10), Some(12), Some(13)]);
        assert_eq!(allocate(&mut ports), None);
        ports.ref_counts.remove(&12);
        ports.search_start = 12;
        assert_eq!(
            (allocate(&mut ports), allocate(&mut ports)),
            (Some(12), None)
        );
    }
}
