//! Prometheus exposition: serves the metrics of `/metrics/snapshot` at `/metrics`.
//!
//! Mesos embeds framework and role names in metric names; here they become labels. Units are
//! seconds and bytes. The mapping is defined in [`names`] and documented in
//! `docs/reference/metrics.md`. [`encoder`] writes the text format, also for the frameworks.

pub mod encoder;
mod names;

pub use encoder::CONTENT_TYPE;

use crate::observability::metrics::Metrics;
use encoder::MetricType;
use names::{MAPPINGS, MetricSpec};
use percent_encoding::percent_decode_str;
use std::{borrow::Cow, collections::BTreeMap};

/// Maximum number of samples per response, at about 150 bytes each. This is enough for a thousand
/// frameworks that use most features.
const MAX_SAMPLES: usize = 50_000;

/// All samples that share a metric name.
struct MetricFamily {
    spec: &'static MetricSpec,
    lines: String,
}

/// Renders metrics in the Prometheus text format.
pub fn render(metrics: &Metrics) -> String {
    let mut families: BTreeMap<String, MetricFamily> = BTreeMap::new();
    let (mut samples, mut dropped, mut unnamed) = (0, 0, 0);
    for (name, value) in metrics {
        let Some((spec, captures)) = find_mapping(name) else {
            unnamed += 1;
            continue;
        };
        let Some(spec) = spec else {
            continue;
        };
        let is_per_framework = name.starts_with("master/frameworks/");
        // Each framework has about a hundred counters; omit those that are still zero.
        if *value == 0.0 && is_per_framework && spec.kind == MetricType::Counter {
            continue;
        }
        // Only per-framework and per-role metrics are dropped, since there are few others.
        if samples >= MAX_SAMPLES && (is_per_framework || name.contains("/roles/")) {
            dropped += 1;
            continue;
        }
        samples += 1;
        let (name, captures) = expand_name(spec.name, captures);
        let family = families
            .entry(name.clone())
            .or_insert_with(|| MetricFamily {
                spec,
                lines: String::new(),
            });
        let captured: Vec<_> = captures.into_iter().map(decode_label).collect();
        let mut labels: Vec<(&str, &str)> = spec.labels.to_vec();
        labels.extend(captured.iter().map(|(label, text)| (*label, &**text)));
        encoder::write_sample(&mut family.lines, &name, &labels, value * spec.factor);
    }
    let mut output = String::new();
    for (name, MetricFamily { spec, lines }) in families {
        encoder::write_header(&mut output, &name, spec.kind, Some(spec.help));
        output.push_str(&lines);
    }
    for (name, help, count) in [
        (
            "tepui_metrics_left_out",
            "Per-framework and per-role series dropped because of the sample limit.",
            dropped,
        ),
        (
            "tepui_metrics_unnamed",
            "Metrics without a Prometheus name; a nonzero value indicates a bug.",
            unnamed,
        ),
    ] {
        encoder::write_header(&mut output, name, MetricType::Gauge, Some(help));
        encoder::write_sample(&mut output, name, &[], f64::from(count));
    }
    output
}

/// The variables of a pattern, each with the value that it matched.
type Captures<'a> = Vec<(&'static str, &'a str)>;

/// Returns the first mapping whose pattern matches the Mesos metric `name`, with its captures.
fn find_mapping(name: &str) -> Option<(&'static Option<MetricSpec>, Captures<'_>)> {
    MAPPINGS.iter().find_map(|(pattern, spec)| {
        let mut captures = Vec::new();
        match_pattern(pattern, name, &mut captures).then_some((spec, captures))
    })
}

/// Returns whether `name` matches `pattern`, and appends the matched variables to `captures`.
fn match_pattern<'a>(pattern: &'static str, name: &'a str, captures: &mut Captures<'a>) -> bool {
    let Some((literal, rest)) = pattern.split_once('{') else {
        return pattern == name;
    };
    let (Some(name), Some((variable, rest))) = (name.strip_prefix(literal), rest.split_once('}'))
    else {
        return false;
    };
    let initial_len = captures.len();
    if let Some((variable, choices)) = variable.split_once(':') {
        return choices.split('|').any(|choice| {
            let (mesos_value, value) = choice.split_once('=').unwrap_or((choice, choice));
            captures.truncate(initial_len);
            captures.push((variable, value));
            let tail = name.strip_prefix(mesos_value);
            tail.is_some_and(|tail| match_pattern(rest, tail, captures))
        });
    }
    // A variable extends to the first occurrence of the next literal. A role may contain slashes,
    // so it extends to the last one.
    let next = &rest[..rest.find('{').unwrap_or(rest.len())];
    let end = match (rest.is_empty(), variable) {
        (true, _) => Some(name.len()),
        (false, "role") => name.rfind(next),
        (false, _) => name.find(next),
    };
    end.is_some_and(|end| {
        captures.push((variable, &name[..end]));
        match_pattern(rest, &name[end..], captures)
    })
}

/// Substitutes captures into a Prometheus name template. Returns the name and the unused captures,
/// which become labels.
fn expand_name<'a>(pattern: &str, mut captures: Captures<'a>) -> (String, Captures<'a>) {
    let mut name = pattern.to_owned();
    captures.retain(|(variable, value)| {
        let placeholder = format!("{{{variable}}}");
        let is_label = !name.contains(&placeholder);
        if !is_label {
            // Resource names are user-defined and may contain characters that are invalid in a
            // metric name.
            let is_invalid = |it: char| !it.is_ascii_alphanumeric() && it != '_';
            name = name.replace(&placeholder, &value.replace(is_invalid, "_"));
        }
        is_label
    });
    (name, captures)
}

/// Converts a capture to a label. Mesos percent-encodes only framework names; a role may contain a
/// literal '%'.
fn decode_label<'a>((name, value): (&'static str, &'a str)) -> (&'static str, Cow<'a, str>) {
    match name {
        "framework" => (name, percent_decode_str(value).decode_utf8_lossy()),
        _ => (name, Cow::Borrowed(value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn sample_lines(metrics: &[(&str, f64)]) -> Vec<String> {
        let metrics = metrics.iter().map(|(name, it)| ((*name).to_owned(), *it));
        let text = render(&metrics.collect());
        let lines = text.lines().filter(|it| !it.starts_with('#'));
        lines.map(str::to_owned).collect()
    }

    #[test]
    fn converts_names_to_labels_and_base_units() {
        for (name, value, expected) in [
            (
                "master/frameworks/a%20%22name%22%2F1/F-1/calls/accept",
                3.0,
                r#"tepui_framework_calls_total{framework="a \"name\"/1",framework_id="F-1",call="accept"} 3"#,
            ),
            (
                "allocator/mesos/quota/roles/a/resources/b/resources/mem/limit",
                2.0,
                r#"tepui_role_memory_limit_bytes{role="a/resources/b"} 2097152"#,
            ),
            (
                "slave/mem_revocable_used",
                1.0,
                r#"tepui_agent_memory_used_bytes{revocable="true"} 1048576"#,
            ),
            (
                "allocator/mesos/allocation_run_ms/p99",
                250.0,
                r#"tepui_allocator_run_seconds{percentile="p99"} 0.25"#,
            ),
            (
                "master/tasks_running",
                7.0,
                r#"tepui_master_tasks{state="running"} 7"#,
            ),
            ("master/elected", 1.0, "tepui_master_leader 1"),
            (
                "allocator/mesos/quota/roles/web%2F1/resources/cpus/x y\n/limit",
                3.0,
                r#"tepui_role_cpus_x_y__limit{role="web%2F1"} 3"#,
            ),
        ] {
            let lines = sample_lines(&[(name, value)]);
            assert!(lines.iter().any(|it| it == expected), "{lines:#?}");
        }
    }

    #[test]
    fn samples_per_response_are_limited() {
        let name = |number| format!("allocator/mesos/roles/r{number}/shares/dominant");
        let mut metrics: Metrics = (0..MAX_SAMPLES + 5).map(|it| (name(it), 0.5)).collect();
        metrics.insert("master/cpus_total".into(), 1.0);
        let text = render(&metrics);
        assert!(text.contains("\ntepui_metrics_left_out 5\n"));
        assert!(text.contains("\ntepui_master_cpus_capacity{revocable=\"false\"} 1\n"));
    }

    /// Checks the mappings against metrics recorded from Mesos.
    #[test]
    fn every_mesos_metric_has_a_mapping() {
        let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden");
        // Masters and agents do not serve these.
        let missing = [
            "registrar/registry_size_bytes",
            "registrar/state_fetch_ms",
            "containerizer/mesos/provisioner/",
        ];
        for file in ["3-running-master-v0.jsonl", "3-running-agent-v0.jsonl"] {
            let text = std::fs::read_to_string(format!("{dir}/{file}")).unwrap();
            let exchanges = text.lines().map(|it| serde_json::from_str(it).unwrap());
            let snapshot = exchanges
                .into_iter()
                .find(|it: &Value| it["name"] == "GET /metrics/snapshot")
                .unwrap();
            for name in snapshot["response"]["json"].as_object().unwrap().keys() {
                let has_mapping = find_mapping(name).is_some();
                let is_missing = missing.iter().any(|it| name.starts_with(it));
                assert!(has_mapping || is_missing, "{name}");
            }
        }
    }

    #[test]
    fn metric_reference_is_current() {
        let rows = MAPPINGS.iter().filter_map(|(pattern, spec)| {
            let spec = spec.as_ref()?;
            let mut name = format!("`{}`", spec.name);
            for (label, value) in spec.labels {
                name += &format!(" with `{label}={value:?}`");
            }
            let kind = format!("{:?}", spec.kind).to_lowercase();
            Some([name, format!("`{pattern}`"), kind, spec.help.to_owned()])
        });
        let table =
            tepui_format_test::markdown_table(["Prometheus", "Mesos", "Type", "Description"], rows);
        tepui_format_test::assert_generated("docs/reference/metrics.md", "mesos", &table);
    }
}
