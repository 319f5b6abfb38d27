//! Validation of task probes, a Tepui-specific extension.

use super::{Violation, check};
use crate::probes::{Probe, probe};
use std::collections::BTreeSet;

/// Maximum number of probes per task. Every status update includes all of them.
const MAX_PROBES: usize = 64;
/// Maximum length of a probe name.
const MAX_NAME_BYTES: usize = 255;
/// Maximum number of HTTP response body bytes that a probe reports.
const MAX_BODY_BYTES: u32 = 4096;

/// Validates all probes of a task.
pub(super) fn validate_probes(probes: &[Probe]) -> Violation {
    if probes.len() > MAX_PROBES {
        let count = probes.len();
        return Some(format!("{count} probes; expected at most {MAX_PROBES}"));
    }
    let mut names = BTreeSet::new();
    probes.iter().enumerate().find_map(|(index, probe)| {
        let name = &probe.name;
        let violation = match name.len() {
            0 => Some("'name' is empty".to_owned()),
            1..=MAX_NAME_BYTES if !names.insert(name) => {
                Some(format!("'name' {name:?} is not unique"))
            }
            1..=MAX_NAME_BYTES => validate_probe(probe),
            _ => Some(format!("'name' is longer than {MAX_NAME_BYTES} bytes")),
        };
        violation.map(|it| format!("probes[{index}]: {it}"))
    })
}

fn validate_probe(probe: &Probe) -> Violation {
    let violation = match (&probe.command, &probe.http, &probe.tcp) {
        (Some(it), None, None) => validate_command(it),
        (None, Some(it), None) => validate_http(it),
        (None, None, Some(it)) => check::validate_port(it.port),
        _ => Some("expecting exactly one of 'command', 'http' and 'tcp' to be set".to_owned()),
    };
    violation.or_else(|| {
        check::validate_durations(&[
            ("delay_seconds", probe.delay_seconds),
            ("grace_period_seconds", probe.grace_period_seconds),
            ("interval_seconds", probe.interval_seconds),
            ("timeout_seconds", probe.timeout_seconds),
        ])
    })
}

fn validate_command(command: &probe::Command) -> Violation {
    if command.value.is_empty() {
        return Some("'command.value' is empty".to_owned());
    }
    let arguments_ignored = command.shell() && !command.arguments.is_empty();
    arguments_ignored.then(|| "'command.arguments' requires 'command.shell' to be false".to_owned())
}

fn validate_http(http: &probe::Http) -> Violation {
    let is_out_of_range = |it: &&u32| !(100..=999).contains(*it);
    check::validate_port(http.port)
        .or_else(|| check::validate_path(http.path.as_deref()))
        .or_else(|| {
            let status = http.success_statuses.iter().find(is_out_of_range)?;
            Some(format!(
                "'success_statuses' has {status}; expected 100 to 999"
            ))
        })
        .or_else(|| {
            let body_bytes = http.body_bytes();
            (body_bytes > MAX_BODY_BYTES)
                .then(|| format!("'body_bytes' is {body_bytes}; expected at most {MAX_BODY_BYTES}"))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn http_probe(port: u32) -> Probe {
        Probe {
            name: format!("http {port}"),
            http: Some(probe::Http {
                port,
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    #[test]
    fn invalid_probes_are_rejected_with_index_and_field() {
        type BreakProbeFn = fn(&mut Probe);
        let cases: [(&str, BreakProbeFn); 8] = [
            ("'name' is empty", |it| it.name.clear()),
            ("not unique", |it| it.name = "http 80".into()),
            ("longer than", |it| it.name = "x".repeat(256)),
            ("exactly one", |it| it.http = None),
            ("exactly one", |it| it.tcp = Some(Default::default())),
            ("'port' is 0", |it| {
                *it = Probe {
                    name: "0".into(),
                    ..http_probe(0)
                }
            }),
            ("'interval_seconds'", |it| it.interval_seconds = Some(-1.0)),
            ("'body_bytes'", |it| {
                it.http.as_mut().expect("http").body_bytes = Some(4097);
            }),
        ];
        assert_eq!(validate_probes(&[http_probe(80), http_probe(81)]), None);
        for (expected, invalidate) in cases {
            let mut bad = http_probe(81);
            invalidate(&mut bad);
            let message = validate_probes(&[http_probe(80), bad]).expect(expected);
            assert!(
                message.starts_with("probes[1]: ") && message.contains(expected),
                "{message}"
            );
        }
        assert!(validate_probes(&(1..=65).map(http_probe).collect::<Vec<_>>()).is_some());
    }
}
