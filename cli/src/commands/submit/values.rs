//! Parses the values of `sbatch`'s options.

use ValueError::Expected;
use std::num::NonZeroU32;
use tepui_chronos::responses::{DependencyCondition, IndexRange};

/// `--time`, in seconds. `None` is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TimeLimit(pub Option<u32>);

/// `--array`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ArraySpec {
    pub ranges: Vec<IndexRange>,
    pub count: u32,
    /// The number after `%`.
    pub parallelism: Option<u32>,
}

/// `[MODEL:]COUNT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GpuCount {
    pub model: Option<String>,
    pub count: u32,
}

/// `--gres` or `--licenses`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NamedResources {
    pub gpus: Option<GpuCount>,
    pub others: Vec<(String, u32)>,
}

/// `--dependency`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Dependencies {
    pub scripts: Vec<(DependencyCondition, u64)>,
    /// Whether it also waits for the team's earlier scripts of the same name.
    pub is_singleton: bool,
}

/// A value that cannot be read. The message follows the name of its option.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ValueError {
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("0 would be all of a node's; name a size, such as 16G")]
    ZeroSize,
    #[error("expected at most {MAX_INDEXES} indexes")]
    TooManyIndexes,
    #[error("{0} is listed twice")]
    RepeatedIndex(u32),
}

const MAX_INDEXES: usize = 1_000_000;

/// Unlike `str::parse`, this takes no sign.
fn digits<T: std::str::FromStr>(text: &str) -> Option<T> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_plain)
}

pub(super) fn count(text: &str) -> Result<u32, ValueError> {
    let count = digits(text).filter(|count| (1..=1_000_000).contains(count));
    count.ok_or(Expected("a whole number from 1 to 1000000"))
}

/// Takes the least of a range such as `2-4`.
pub(super) fn nodes(text: &str) -> Result<u32, ValueError> {
    let (least, most) = text.split_once('-').unwrap_or((text, text));
    let least = count(least)?;
    (least <= count(most)?)
        .then_some(least)
        .ok_or(Expected("MIN-MAX"))
}

pub(super) fn megabytes(text: &str) -> Result<f64, ValueError> {
    let size = crate::sizes::parse_megabytes(text);
    match size.map_err(|_| Expected("a size, such as 512M or 16G"))? {
        size if size > 0.0 && size.is_finite() => Ok(size.ceil()),
        _ => Err(ValueError::ZeroSize),
    }
}

pub(super) fn time(text: &str) -> Result<TimeLimit, ValueError> {
    if ["unlimited", "infinite", "-1"]
        .iter()
        .any(|word| text.eq_ignore_ascii_case(word))
    {
        return Ok(TimeLimit(None));
    }
    let seconds = || {
        let (days, clock) = match text.split_once('-') {
            Some((days, clock)) => (Some(digits::<u32>(days)?), clock),
            None => (None, text),
        };
        let parts: Option<Vec<u32>> = clock.split(':').map(digits).collect();
        let (hours, minutes, seconds) = match (days, parts?.as_slice()) {
            (None, &[minutes]) => (0, minutes, 0),
            (None, &[minutes, seconds]) => (0, minutes, seconds),
            (Some(_), &[hours]) => (hours, 0, 0),
            (Some(_), &[hours, minutes]) => (hours, minutes, 0),
            (_, &[hours, minutes, seconds]) => (hours, minutes, seconds),
            _ => return None,
        };
        let units = [
            (days.unwrap_or(0), 86_400),
            (hours, 3600),
            (minutes, 60),
            (seconds, 1),
        ];
        let total: u64 = units
            .iter()
            .map(|(count, unit)| u64::from(*count) * unit)
            .sum();
        i32::try_from(total).ok().map(i32::unsigned_abs)
    };
    let seconds = seconds().ok_or(Expected("MINUTES, MM:SS, HH:MM:SS or DAYS-HH[:MM[:SS]]"))?;
    Ok(TimeLimit(Some(seconds).filter(|seconds| *seconds > 0)))
}

pub(super) fn array(text: &str) -> Result<ArraySpec, ValueError> {
    let (list, parallelism) = match text.split_once('%') {
        Some((list, "0")) => (list, None),
        Some((list, limit)) => (list, Some(count(limit)?)),
        None => (text, None),
    };
    let list = list
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(list);
    let range = |item: &str| {
        let (bounds, step) = item.split_once(':').unwrap_or((item, "1"));
        let (first, last) = bounds.split_once('-').unwrap_or((bounds, bounds));
        let range = IndexRange {
            first: digits(first)?,
            last: digits(last)?,
            step: digits::<NonZeroU32>(step)?,
        };
        (range.first <= range.last).then_some(range)
    };
    let ranges: Option<Vec<IndexRange>> = list.split(',').map(range).collect();
    let ranges = ranges.ok_or(Expected(
        "numbers and ranges, such as 0-99, 1,3,7 or 0-100:10%4",
    ))?;
    let numbers = ranges.iter().flat_map(|range| range.numbers());
    let mut numbers: Vec<u32> = numbers.take(MAX_INDEXES + 1).collect();
    numbers.sort_unstable();
    if numbers.len() > MAX_INDEXES {
        return Err(ValueError::TooManyIndexes);
    }
    if let Some(pair) = numbers.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(ValueError::RepeatedIndex(pair[0]));
    }
    Ok(ArraySpec {
        ranges,
        count: numbers.len() as u32,
        parallelism,
    })
}

pub(super) fn gpus(text: &str) -> Result<GpuCount, ValueError> {
    let (model, count) = text.rsplit_once(':').unwrap_or(("", text));
    Ok(GpuCount {
        model: Some(model.to_owned()).filter(|model| !model.is_empty()),
        count: digits(count)
            .filter(|count| *count <= 1024)
            .ok_or(Expected("[MODEL:]COUNT"))?,
    })
}

pub(super) fn named_resources(text: &str) -> Result<NamedResources, ValueError> {
    let mut resources = NamedResources::default();
    for item in text
        .split(',')
        .filter(|item| !item.eq_ignore_ascii_case("none"))
    {
        let (name, rest) = item.split_once(':').unwrap_or((item, "1"));
        if name != "gpu" {
            resources.others.push((name.to_owned(), count(rest)?));
            continue;
        }
        // In `gpu:a100`, the count is left out.
        let has_count = rest.contains(':') || digits::<u32>(rest).is_some();
        let parsed = if has_count {
            gpus(rest)
        } else {
            gpus(&format!("{rest}:1"))
        };
        if rest.is_empty() || resources.gpus.replace(parsed?).is_some() {
            return Err(Expected("gpu[:MODEL][:COUNT], once"));
        }
    }
    Ok(resources)
}

pub(super) fn dependencies(text: &str) -> Result<Dependencies, ValueError> {
    let mut dependencies = Dependencies::default();
    for item in text.split(',').filter(|item| !item.is_empty()) {
        // An ID alone means `afterany`.
        let (kind, ids) = item.split_once(':').unwrap_or(("afterany", item));
        let condition = match kind {
            _ if item == "singleton" => {
                dependencies.is_singleton = true;
                continue;
            }
            "after" => DependencyCondition::Started,
            "afterany" => DependencyCondition::Ended,
            "afterok" => DependencyCondition::Succeeded,
            "afternotok" => DependencyCondition::Failed,
            _ => {
                return Err(Expected(
                    "after, afterany, afterok, afternotok or singleton",
                ));
            }
        };
        for id in ids.split(':') {
            let id = digits(id).ok_or(Expected("IDs of whole scripts, as in afterok:1234:1235"))?;
            dependencies.scripts.push((condition, id));
        }
    }
    Ok(dependencies)
}

/// Turns a list of hosts into a regular expression.
pub(super) fn hosts(text: &str) -> Result<String, ValueError> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    if text
        .split(',')
        .any(|host| host.is_empty() || !host.chars().all(is_plain))
    {
        return Err(Expected(
            "names of hosts, separated by commas and without ranges",
        ));
    }
    Ok(text.replace('.', "\\.").replace(',', "|"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_means_what_it_does_in_slurm() {
        for (text, seconds) in [
            ("90", 5400),
            ("10:30", 630),
            ("48:00:00", 172_800),
            ("2-3", 183_600),
            ("2-3:04", 183_840),
            ("0-00:00:05", 5),
        ] {
            assert_eq!(time(text), Ok(TimeLimit(Some(seconds))), "{text}");
        }
        assert_eq!(time("0"), Ok(TimeLimit(None)));
        for text in ["", "2h", "1:2:3:4", "1.5", "+5", "1-", "99999999-0"] {
            assert!(time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_array_has_ranges_steps_and_a_limit() {
        let parsed = array("3,10-20:4%2").unwrap();
        let numbers = parsed.ranges.iter().flat_map(|range| range.numbers());
        assert_eq!(numbers.collect::<Vec<_>>(), [3, 10, 14, 18]);
        assert_eq!((parsed.count, parsed.parallelism), (4, Some(2)));
        for text in ["", "5-1", "1-9:0", "1-3,2", "1-3%", "1..3", "0-4000000000"] {
            assert!(array(text).is_err(), "{text}");
        }
    }

    #[test]
    fn gres_names_gpus_in_four_ways() {
        for (text, model, count) in [
            ("gpu", None, 1),
            ("gpu:2", None, 2),
            ("gpu:a100", Some("a100"), 1),
            ("matlab:3,gpu:a100:4", Some("a100"), 4),
        ] {
            let gpus = named_resources(text).unwrap().gpus.unwrap();
            assert_eq!((gpus.model.as_deref(), gpus.count), (model, count));
        }
        for text in ["gpu:", "gpu:a100:many", "gpu:1,gpu:2", "scratch:10G"] {
            assert!(named_resources(text).is_err(), "{text}");
        }
    }

    #[test]
    fn dependencies_that_cannot_be_honoured_are_refused() {
        let parsed = dependencies("afterok:1:2,singleton,3").unwrap();
        assert_eq!(parsed.scripts.len(), 3);
        assert_eq!(parsed.scripts[2], (DependencyCondition::Ended, 3));
        assert!(parsed.is_singleton);
        for text in [
            "aftercorr:1",
            "afterok:1?afterok:2",
            "after:1+10",
            "afterok:1_4",
            "afterok:",
        ] {
            assert!(dependencies(text).is_err(), "{text}");
        }
    }
}
