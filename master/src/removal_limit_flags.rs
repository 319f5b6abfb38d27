//! Parsers for the flags that limit the removal of agents.

use std::time::Duration;
use tepui_service::flags::{FlagValue, FlagValueError, value::parse_duration};

/// The value of `--agent_removal_rate_limit`, `COUNT/DURATION`, as the time between two removals.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RemovalInterval(pub(crate) Duration);

impl FlagValue for RemovalInterval {
    fn parse(text: &str) -> Result<RemovalInterval, FlagValueError> {
        let invalid =
            || format!("{text:?} is not a rate: expected AGENTS/DURATION, such as 1/10mins");
        let (count, duration) = text.split_once('/').ok_or_else(invalid)?;
        let count: u32 = count.trim().parse().map_err(|_| invalid())?;
        let interval = parse_duration(duration.trim())?.checked_div(count);
        let interval = interval.filter(|it| !it.is_zero());
        let interval =
            interval.ok_or("the number of agents and the duration must be above zero")?;
        Ok(RemovalInterval(interval))
    }
}

/// A percentage from `0%` to `100%`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Percentage(pub(crate) f64);

impl FlagValue for Percentage {
    fn parse(text: &str) -> Result<Percentage, FlagValueError> {
        // As in Mesos, the sign is optional.
        match text.strip_suffix('%').unwrap_or(text).parse() {
            Ok(percent @ 0.0..=100.0) => Ok(Percentage(percent)),
            _ => Err(format!("{text:?} is not a percentage: expected 0% to 100%").into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_is_spread_evenly() {
        let interval = RemovalInterval::parse("4/10mins").unwrap();
        assert_eq!(interval.0, Duration::from_secs(150));
        for invalid in ["", "1", "0/1mins", "1/0secs", "-1/1mins", "1/10", "1/mins"] {
            assert!(RemovalInterval::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn percentage_is_at_most_100() {
        assert_eq!(Percentage::parse("12.5%").unwrap().0, 12.5);
        for invalid in ["", "%", "101%", "-1%", "NaN%", "half"] {
            assert!(Percentage::parse(invalid).is_err(), "{invalid}");
        }
    }
}
