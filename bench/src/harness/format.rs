//! Human-readable number formatting.

use super::result::MetricUnit;

/// Formats a value with about three significant digits and a suitable unit prefix.
pub(crate) fn value(value: f64, unit: MetricUnit) -> String {
    if !value.is_finite() {
        return "-".to_owned();
    }
    match unit {
        MetricUnit::Seconds => seconds(value),
        MetricUnit::Bytes => bytes(value),
        MetricUnit::PerSecond => format!("{}/s", number(value)),
        MetricUnit::Count => number(value),
    }
}

fn seconds(seconds: f64) -> String {
    let (scale, suffix) = match seconds.abs() {
        0.0 => (1.0, "s"),
        seconds if seconds < 999.5e-9 => (1e9, "ns"),
        seconds if seconds < 999.5e-6 => (1e6, "us"),
        seconds if seconds < 999.5e-3 => (1e3, "ms"),
        _ => (1.0, "s"),
    };
    format!("{} {suffix}", significant_digits(seconds * scale))
}

/// Formats a byte count with decimal prefixes (kB, MB, GB).
pub(crate) fn bytes(bytes: f64) -> String {
    let (scale, suffix) = match bytes.abs() {
        bytes if bytes < 1e3 => (1.0, "B"),
        bytes if bytes < 1e6 => (1e-3, "kB"),
        bytes if bytes < 1e9 => (1e-6, "MB"),
        _ => (1e-9, "GB"),
    };
    format!("{} {suffix}", significant_digits(bytes * scale))
}

/// Formats a number with thousands separators.
pub(crate) fn number(value: f64) -> String {
    if value.abs() < 1000.0 {
        return significant_digits(value);
    }
    if value.abs() >= 1e15 {
        return format!("{value:.2e}");
    }
    let digits = format!("{:.0}", value.abs());
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    if value < 0.0 {
        format!("-{grouped}")
    } else {
        grouped
    }
}

/// Formats a number with about three significant digits and no trailing zeros.
pub(crate) fn significant_digits(value: f64) -> String {
    if value == 0.0 {
        return "0".to_owned();
    }
    let decimals = match value.abs() {
        value if value >= 99.95 => 0,
        value if value >= 9.995 => 1,
        value if value >= 0.9995 => 2,
        value if value >= 0.001 => 3,
        _ => return format!("{value:.1e}"),
    };
    let formatted = format!("{value:.decimals$}");
    if formatted.contains('.') {
        formatted
            .trim_end_matches('0')
            .trim_end_matches('.')
            .to_owned()
    } else {
        formatted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_three_digits_and_a_unit() {
        let seconds = |it| value(it, MetricUnit::Seconds);
        assert_eq!(seconds(3.217e-7), "322 ns");
        assert_eq!(seconds(0.0123), "12.3 ms");
        assert_eq!(seconds(0.0), "0 s");
        assert_eq!(value(4400.0, MetricUnit::Bytes), "4.4 kB");
        assert_eq!(value(1_234_567.0, MetricUnit::Count), "1,234,567");
        assert_eq!(value(5000.4, MetricUnit::PerSecond), "5,000/s");
        assert_eq!(value(f64::NAN, MetricUnit::Count), "-");
        assert_eq!(significant_digits(0.0304), "0.03");
    }
}
