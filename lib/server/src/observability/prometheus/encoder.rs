//! Encoder for the Prometheus text format: `HELP` and `TYPE` lines, samples and label escaping.
//!
//! Callers must pass valid metric and label names, and help text without backslashes or newlines.

use std::fmt::Write as _;

/// Content type of the Prometheus text format, version 0.0.4.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Prometheus metric type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricType {
    /// A value that can go up and down.
    Gauge,
    /// A value that only increases. It resets when the process restarts or the leader changes.
    Counter,
}

/// Appends the `HELP` line of a metric family, if it has help text, and its `TYPE` line.
pub fn write_header(output: &mut String, name: &str, kind: MetricType, help: Option<&str>) {
    let kind = match kind {
        MetricType::Gauge => "gauge",
        MetricType::Counter => "counter",
    };
    if let Some(help) = help {
        output.extend(["# HELP ", name, " ", help, "\n"]);
    }
    output.extend(["# TYPE ", name, " ", kind, "\n"]);
}

/// Appends one sample as `name{label="value",...} value`, escaping the label values.
pub fn write_sample(output: &mut String, name: &str, labels: &[(&str, &str)], value: f64) {
    output.push_str(name);
    for (index, (label, text)) in labels.iter().enumerate() {
        output.extend([if index == 0 { "{" } else { "," }, label, "=\""]);
        for character in text.chars() {
            match character {
                '\\' => output.push_str("\\\\"),
                '"' => output.push_str("\\\""),
                '\n' => output.push_str("\\n"),
                character => output.push(character),
            }
        }
        output.push('"');
    }
    if !labels.is_empty() {
        output.push('}');
    }
    // Writing to a `String` cannot fail.
    let _ = writeln!(output, " {value}");
}
