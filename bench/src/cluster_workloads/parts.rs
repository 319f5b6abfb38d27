//! The parameter `parts` of workloads that consist of independent measurements.

use crate::harness::{interrupt, measurement::Measurement};
use anyhow::{Result, bail, ensure};

/// Returns the parts that a comma-separated list names, or all of them if it is empty.
pub(super) fn select(all: &[&'static str], list: &str) -> Result<Vec<&'static str>> {
    let names: Vec<&str> = list.split_terminator(',').map(str::trim).collect();
    if let Some(name) = names.iter().find(|it| !all.contains(it)) {
        bail!(
            "invalid value {name:?} for parts: expected any of {}",
            all.join(", ")
        );
    }
    let is_selected = |it: &&str| names.is_empty() || names.contains(it);
    Ok(all.iter().copied().filter(is_selected).collect())
}

/// Runs the parts in order. One that fails does not stop the others, but fails the run.
pub(super) async fn run(
    measure: &mut Measurement,
    parts: &[&str],
    mut run_part: impl AsyncFnMut(&mut Measurement, &str) -> Result<()>,
) -> Result<()> {
    let mut failures = Vec::new();
    for part in parts {
        let outcome = run_part(measure, part).await;
        if interrupt::is_requested() {
            break;
        }
        if let Err(error) = outcome {
            measure.add_note(format!("part {part} failed: {error:#}"));
            failures.push(format!("part {part}: {error:#}"));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTS: [&str; 3] = ["dns", "upgrade", "vip"];

    #[test]
    fn parts_are_selected_by_name() {
        assert_eq!(select(&PARTS, "").unwrap(), PARTS);
        assert_eq!(select(&PARTS, "vip, dns").unwrap(), ["dns", "vip"]);
        let error = select(&PARTS, "dns,vi").unwrap_err().to_string();
        assert!(
            error.contains("\"vi\"") && error.contains("upgrade"),
            "{error}"
        );
    }
}
