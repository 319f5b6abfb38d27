//! Parsers for option values, compatible with the Docker CLI.

use bollard::models::{DeviceMapping, DeviceRequest, ResourcesUlimits};
use std::collections::HashMap;

/// Parses a size such as `64m`, `1.5g`, `1024` or `512 KiB` into bytes. Units are powers of 1024.
pub fn parse_size(text: &str) -> Option<i64> {
    let lower = text.to_ascii_lowercase();
    let rest = lower.trim_start_matches(|it: char| it.is_ascii_digit() || it == '.');
    let number = &lower[..lower.len() - rest.len()];
    let unit = rest.strip_prefix(' ').unwrap_or(rest);
    let unit = unit.strip_suffix('b').unwrap_or(unit);
    let shift = match unit {
        "" => 0,
        "k" | "ki" => 10,
        "m" | "mi" => 20,
        "g" | "gi" => 30,
        "t" | "ti" => 40,
        "p" | "pi" => 50,
        _ => return None,
    };
    match number.parse::<i64>() {
        Ok(whole) => whole.checked_mul(1 << shift),
        Err(_) => {
            let bytes = number.parse::<f64>().ok()? * (1_i64 << shift) as f64;
            (bytes < i64::MAX as f64).then_some(bytes as i64)
        }
    }
}

/// Parses a boolean option. An empty value means `true`.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "" | "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses a duration such as `1m30s`, `1.5s` or `300ms` into nanoseconds.
pub fn parse_duration(text: &str) -> Option<i64> {
    if text == "0" {
        return Some(0);
    }
    let mut rest = text;
    let mut total = 0.0;
    while !rest.is_empty() {
        let unit = rest.trim_start_matches(|it: char| it.is_ascii_digit() || it == '.');
        let number: f64 = rest[..rest.len() - unit.len()].parse().ok()?;
        let next = unit.trim_start_matches(|it: char| !it.is_ascii_digit());
        total += number
            * match &unit[..unit.len() - next.len()] {
                "ns" => 1.0,
                "us" | "µs" => 1e3,
                "ms" => 1e6,
                "s" => 1e9,
                "m" => 60e9,
                "h" => 3600e9,
                _ => return None,
            };
        rest = next;
    }
    (!text.is_empty() && total < i64::MAX as f64).then_some(total as i64)
}

/// Splits CSV fields. A field that contains a comma is enclosed in double quotes, and a quote
/// inside it is doubled.
pub fn split_csv_fields(text: &str) -> Option<Vec<String>> {
    let mut fields = vec![String::new()];
    let mut quoted = false;
    let mut characters = text.chars().peekable();
    while let Some(it) = characters.next() {
        let field = fields.last_mut()?;
        match it {
            '"' if quoted && characters.next_if_eq(&'"').is_some() => field.push('"'),
            '"' if quoted => {
                quoted = false;
                if characters.peek().is_some_and(|it| *it != ',') {
                    return None;
                }
            }
            '"' if field.is_empty() => quoted = true,
            ',' if !quoted => fields.push(String::new()),
            other => field.push(other),
        }
    }
    (!quoted).then_some(fields)
}

/// Parses a ulimit such as `nofile=1024:2048`.
pub fn parse_ulimit(text: &str) -> Option<ResourcesUlimits> {
    const NAMES: [&str; 15] = [
        "core",
        "cpu",
        "data",
        "fsize",
        "locks",
        "memlock",
        "msgqueue",
        "nice",
        "nofile",
        "nproc",
        "rss",
        "rtprio",
        "rttime",
        "sigpending",
        "stack",
    ];
    let (name, limits) = text.split_once('=')?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    let (soft, hard): (i64, i64) = (soft.parse().ok()?, hard.parse().ok()?);
    let is_ordered = hard == -1 || (soft != -1 && soft <= hard);
    (NAMES.contains(&name) && is_ordered).then(|| ResourcesUlimits {
        name: Some(name.to_owned()),
        soft: Some(soft),
        hard: Some(hard),
    })
}

/// Parses a device mapping: `/dev/x`, `/dev/x:rw`, `/dev/x:/dev/y` or `/dev/x:/dev/y:rwm`.
pub fn parse_device(text: &str) -> Option<DeviceMapping> {
    let is_mode = |it: &str| {
        !it.is_empty() && it.len() <= 3 && it.chars().all(|it| matches!(it, 'r' | 'w' | 'm'))
    };
    let parts: Vec<&str> = text.split(':').collect();
    let (host_path, container_path, mode) = match parts[..] {
        [one] => (one, one, "rwm"),
        [one, mode] if is_mode(mode) => (one, one, mode),
        [one, other] => (one, other, "rwm"),
        [one, other, mode] if is_mode(mode) => (one, other, mode),
        _ => return None,
    };
    (host_path.starts_with('/') && container_path.starts_with('/')).then(|| DeviceMapping {
        path_on_host: Some(host_path.to_owned()),
        path_in_container: Some(container_path.to_owned()),
        cgroup_permissions: Some(mode.to_owned()),
    })
}

/// Parses a GPU request such as `all`, `2`, `"device=0,1"` or
/// `driver=nvidia,count=2,"capabilities=utility,compute"`.
pub fn parse_gpus(text: &str) -> Option<DeviceRequest> {
    let count = |text: &str| match text {
        "all" => Some(-1),
        other => other.parse().ok(),
    };
    let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
    let mut request = DeviceRequest {
        capabilities: Some(vec![vec!["gpu".to_owned()]]),
        options: Some(HashMap::new()),
        ..DeviceRequest::default()
    };
    for field in split_csv_fields(text)? {
        match field.split_once('=') {
            None => request.count = Some(count(&field)?),
            Some(("count", value)) => request.count = Some(count(value)?),
            Some(("driver", value)) => request.driver = Some(value.to_owned()),
            Some(("device", value)) => request.device_ids = Some(list(value)),
            Some(("capabilities", value)) => {
                let mut capabilities = list(value);
                capabilities.push("gpu".to_owned());
                request.capabilities = Some(vec![capabilities]);
            }
            Some(("options", value)) => {
                let pairs = split_csv_fields(value)?;
                let pairs = pairs
                    .iter()
                    .map(|it| it.split_once('=').unwrap_or((it, "")));
                let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
                request.options = Some(pairs.collect());
            }
            Some(_) => return None,
        }
    }
    if request.count.is_none() && request.device_ids.is_none() {
        request.count = Some(1);
    }
    Some(request)
}

/// Parses the `NAME=value` lines of an env or label file. Lines that start with `#` are comments. A
/// bare name yields `None`, which leaves the value to the caller.
///
/// # Errors
/// Names the first malformed line without quoting it, since it may hold a secret.
pub fn parse_env_file(text: &str) -> Result<Vec<(String, Option<String>)>, String> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    // As in Docker, trailing whitespace is part of the value.
    let lines = (1..).zip(text.lines().map(str::trim_start));
    let lines = lines.filter(|(_, it)| !it.is_empty() && !it.starts_with('#'));
    lines
        .map(|(number, line)| {
            let (name, value) = match line.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (line.trim_end(), None),
            };
            if name.is_empty() || name.contains(char::is_whitespace) {
Err(format!("lines of the form NAME=value, but line {number} has an empty name or a space in its name"))
} else {
Ok((name.to_owned(), value))
}
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes() {
        for (text, bytes) in [
            ("1024", Some(1024)),
            ("64m", Some(64 << 20)),
            ("1.5g", Some(3 << 29)),
            (".5g", Some(1 << 29)),
            ("512 KiB", Some(512 << 10)),
            ("2GB", Some(2 << 30)),
            ("", None),
            ("m", None),
            (".", None),
            ("-1", None),
            ("1x", None),
            ("99999999999g", None),
        ] {
            assert_eq!(parse_size(text), bytes, "{text:?}");
        }
    }

    #[test]
    fn parses_durations() {
        for (text, nanoseconds) in [
            ("1m30s", Some(90_000_000_000)),
            ("1.5s", Some(1_500_000_000)),
            ("300ms", Some(300_000_000)),
            ("0", Some(0)),
            ("", None),
            ("5", None),
            ("s", None),
            ("1d", None),
        ] {
            assert_eq!(parse_duration(text), nanoseconds, "{text:?}");
        }
    }

    #[test]
    fn splits_quoted_fields() {
        let parse = |text: &str| split_csv_fields(text).map(|it| it.join("|"));
        assert_eq!(parse(r#"a,"b=1,2",c"#).as_deref(), Some("a|b=1,2|c"));
        assert_eq!(parse(r#""say ""hi""""#).as_deref(), Some(r#"say "hi""#));
        assert_eq!(parse(r#""open"#), None);
        assert_eq!(parse(r#""a"b"#), None);
    }

    #[test]
    fn parses_devices_and_modes() {
        let parse = |text: &str| {
            let it = parse_device(text)?;
            Some([
                it.path_on_host?,
                it.path_in_container?,
                it.cgroup_permissions?,
            ])
        };
        for (text, expected) in [
            ("/dev/x", ["/dev/x", "/dev/x", "rwm"]),
            ("/dev/x:rw", ["/dev/x", "/dev/x", "rw"]),
            ("/dev/x:/dev/y", ["/dev/x", "/dev/y", "rwm"]),
            ("/dev/x:/dev/y:r", ["/dev/x", "/dev/y", "r"]),
        ] {
            assert_eq!(parse(text), Some(expected.map(str::to_owned)), "{text}");
        }
        for text in ["", "x", "/dev/x:/dev/y:q", "/dev/x:y:rw", "/a:/b:r:w"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn ulimit_needs_known_name_and_soft_at_most_hard() {
        assert!(parse_ulimit("nofile=10").is_some_and(|it| it.hard == Some(10)));
        assert!(parse_ulimit("core=0:-1").is_some());
        for text in [
            "nofile",
            "nofile=2:1",
            "nofile=-1:5",
            "colour=1",
            "nofile=a",
        ] {
            assert_eq!(parse_ulimit(text), None, "{text}");
        }
    }

    #[test]
    fn parses_gpu_requests() {
        let parse = |text: &str| parse_gpus(text).map(|it| (it.count, it.device_ids));
        assert_eq!(parse("all"), Some((Some(-1), None)));
        assert_eq!(parse("2"), Some((Some(2), None)));
        let two = Some(vec!["0".to_owned(), "1".to_owned()]);
        assert_eq!(parse(r#""device=0,1""#), Some((None, two)));
        assert_eq!(parse("driver=nvidia"), Some((Some(1), None)));
        assert_eq!(parse("many"), None);
        assert_eq!(parse("colour=red"), None);
    }

    #[test]
    fn parses_env_files() {
        let text = "\u{feff}# a comment\n\n  A=1 \nB=x=y\nC\n";
        let variables = parse_env_file(text).expect("valid lines");
        let value = |text: &str| Some(text.to_owned());
        assert_eq!(
            variables,
            [
                ("A".to_owned(), value("1 ")),
                ("B".to_owned(), value("x=y")),
                ("C".to_owned(), None)
            ]
        );
        let error = parse_env_file("# a\n\nKEY = secret").expect_err("a space");
        assert!(
            error.contains("line 3") && !error.contains("secret"),
            "{error}"
        );
        assert!(parse_env_file("A B=1").is_err() && parse_env_file("=1").is_err());
    }
}
