//! Turns HAProxy's request counters into the rates of the services that autoscale on them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tepui_endpoints::balancer::Rates;
use tokio::time::Instant;

/// The time over which a rate is averaged, and so between two reports.
const PERIOD: Duration = Duration::from_secs(5);
/// Rates that could not be renewed for this long are withdrawn.
const MAX_AGE: Duration = Duration::from_secs(15);

/// The total number of requests of each backend, by name.
pub(crate) type Counters = BTreeMap<Arc<str>, u64>;

#[derive(Debug, Default)]
pub(crate) struct RateMeter {
    /// The last counters, with their time and their worker's PID. A new worker starts at 0.
    baseline: Option<(Instant, Option<u32>, Counters)>,
    rates: Option<(Instant, Rates)>,
}

impl RateMeter {
    /// Returns whether it is time to read the counters.
    pub fn is_due(&self, worker: Option<u32>, now: Instant) -> bool {
        let baseline = self.baseline.as_ref();
        baseline.is_none_or(|(at, pid, _)| *pid != worker || now - *at >= PERIOD)
    }

    /// Takes in the counters. `services` has the backends of each service, by service key.
    pub fn record(
        &mut self,
        services: &BTreeMap<Arc<str>, Vec<Arc<str>>>,
        counters: Counters,
        worker: Option<u32>,
        now: Instant,
    ) {
        if let Some((at, _, before)) = self.baseline.take().filter(|it| it.1 == worker) {
            let increase = |name: &Arc<str>| counters.get(name)?.checked_sub(*before.get(name)?);
            let rates = services.iter().filter_map(|(key, backends)| {
                let requests: u64 = backends.iter().map(increase).sum::<Option<u64>>()?;
                let rate = requests as f64 / (now - at).as_secs_f64();
                Some((key.clone(), (rate * 10.0).round() / 10.0))
            });
            self.rates = Some((now, rates.collect()));
        }
        self.baseline = Some((now, worker, counters));
    }

    pub fn rates(&self, now: Instant) -> Rates {
        let fresh = self.rates.as_ref().filter(|(at, _)| now - *at < MAX_AGE);
        fresh.map(|it| it.1.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_sum_the_ports_outlast_a_reload_and_expire() {
        let services = [("/web".into(), vec!["a".into(), "b".into()])].into();
        let (mut meter, start) = (RateMeter::default(), Instant::now());
        for (second, worker, a, b, expected) in [
            (0, 1, 100, 0, None),
            (5, 1, 140, 10, Some(10.0)),
            (7, 2, 3, 0, Some(10.0)),
            (12, 2, 8, 0, Some(1.0)),
            (30, 3, 0, 0, None),
        ] {
            let now = start + Duration::from_secs(second);
            assert!(meter.is_due(Some(worker), now));
            let counters = [("a".into(), a), ("b".into(), b)].into();
            meter.record(&services, counters, Some(worker), now);
            assert!(!meter.is_due(Some(worker), now));
            assert_eq!(meter.rates(now).get("/web").copied(), expected, "{second}");
        }
    }
}
