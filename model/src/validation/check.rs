//! Validation of task checks and health checks.

use super::{Violation, container};
use crate::wire;

/// Validates a `CheckInfo`.
pub(super) fn validate_check(check: &wire::CheckInfo) -> Violation {
    use wire::check_info::Type;
    let violation = match check.r#type() {
        Type::Command => match &check.command {
            None => Some("expecting 'command' to be set for a COMMAND check".to_owned()),
            Some(it) => validate_command(&it.command),
        },
        Type::Http => match &check.http {
            None => Some("expecting 'http' to be set for an HTTP check".to_owned()),
            Some(it) => validate_port(it.port).or_else(|| validate_path(it.path.as_deref())),
        },
        Type::Tcp => match &check.tcp {
            None => Some("expecting 'tcp' to be set for a TCP check".to_owned()),
            Some(it) => validate_port(it.port),
        },
        Type::Unknown => Some("'type' is missing; expected COMMAND, HTTP or TCP".to_owned()),
    };
    violation.or_else(|| {
        validate_durations(&[
            ("delay_seconds", check.delay_seconds),
            ("interval_seconds", check.interval_seconds),
            ("timeout_seconds", check.timeout_seconds),
        ])
    })
}

/// Validates a `HealthCheck`. `inferred` is the type that the master inferred for an untyped check.
pub(super) fn validate_health_check(
    check: &wire::HealthCheck,
    inferred: Option<wire::health_check::Type>,
) -> Violation {
    use wire::health_check::Type;
    let violation = match inferred.unwrap_or_else(|| check.r#type()) {
        Type::Command => match &check.command {
            None => Some("expecting 'command' to be set for a COMMAND health check".to_owned()),
            Some(it) => validate_command(it),
        },
        Type::Http => match &check.http {
            None => Some("expecting 'http' to be set for an HTTP health check".to_owned()),
            Some(it) => validate_scheme(it.scheme.as_deref())
                .or_else(|| validate_port(it.port))
                .or_else(|| validate_path(it.path.as_deref())),
        },
        Type::Tcp => match &check.tcp {
            None => Some("expecting 'tcp' to be set for a TCP health check".to_owned()),
            Some(it) => validate_port(it.port),
        },
        Type::Unknown => Some("'type' is missing; expected COMMAND, HTTP or TCP".to_owned()),
    };
    violation.or_else(|| {
        validate_durations(&[
            ("delay_seconds", check.delay_seconds),
            ("grace_period_seconds", check.grace_period_seconds),
            ("interval_seconds", check.interval_seconds),
            ("timeout_seconds", check.timeout_seconds),
        ])
    })
}

fn validate_command(command: &wire::CommandInfo) -> Violation {
    if command.value.is_none() {
        let expected = if command.shell() {
            "a shell command"
        } else {
            "the path of an executable"
        };
        return Some(format!("expecting 'command.value' to be {expected}"));
    }
    container::validate_command(command)
}

pub(super) fn validate_port(port: u32) -> Violation {
    let valid = (1..=65535).contains(&port);
    (!valid).then(|| format!("'port' is {port}; expected 1 to 65535"))
}

pub(super) fn validate_path(path: Option<&str>) -> Violation {
    let path = path?;
    (!path.starts_with('/')).then(|| format!("'path' is {path:?}; expected it to start with '/'"))
}

fn validate_scheme(scheme: Option<&str>) -> Violation {
    let scheme = scheme?;
    let valid = matches!(scheme, "http" | "https");
    (!valid).then(|| format!("'scheme' is {scheme:?}; expected \"http\" or \"https\""))
}

pub(super) fn validate_durations(fields: &[(&str, Option<f64>)]) -> Violation {
    fields.iter().find_map(|(name, value)| {
        let value = (*value)?;
        let valid = value >= 0.0 && crate::time::duration_from_secs(value).is_some();
        (!valid).then(|| format!("'{name}' is {value}; expected a duration of at least 0 seconds"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::health_check as health;

    fn http_check(port: u32, path: &str, scheme: &str) -> wire::HealthCheck {
        wire::HealthCheck {
            r#type: Some(health::Type::Http.into()),
            http: Some(health::HttpCheckInfo {
                port,
                path: Some(path.into()),
                scheme: Some(scheme.into()),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    #[test]
    fn health_check_fields_must_match_its_type() {
        assert_eq!(
            validate_health_check(&http_check(80, "/", "http"), None),
            None
        );
        let mut negative_interval = http_check(80, "/", "http");
        negative_interval.interval_seconds = Some(-1.0);
        let mut nan_timeout = http_check(80, "/", "http");
        nan_timeout.timeout_seconds = Some(f64::NAN);
        let mut missing_http = http_check(80, "/", "http");
        missing_http.http = None;
        for bad in [
            http_check(0, "/", "http"),
            http_check(65536, "/", "http"),
            http_check(80, "a", "http"),
            http_check(80, "/", "ftp"),
            negative_interval,
            nan_timeout,
            missing_http,
            wire::HealthCheck::default(),
        ] {
            assert!(validate_health_check(&bad, None).is_some(), "{bad:?}");
        }
        let mut untyped = http_check(80, "/", "http");
        untyped.r#type = None;
        assert!(validate_health_check(&untyped, None).is_some());
        assert_eq!(
            validate_health_check(&untyped, Some(health::Type::Http)),
            None
        );
    }

    #[test]
    fn command_check_requires_a_command() {
        let with_command = |value: Option<&str>| wire::CheckInfo {
            r#type: Some(wire::check_info::Type::Command.into()),
            command: Some(wire::check_info::Command {
                command: wire::CommandInfo {
                    value: value.map(str::to_owned),
                    ..Default::default()
                },
            }),
            ..Default::default()
        };
        assert_eq!(validate_check(&with_command(Some("true"))), None);
        assert!(validate_check(&with_command(None)).is_some());
        assert!(validate_check(&wire::CheckInfo::default()).is_some());
    }
}
