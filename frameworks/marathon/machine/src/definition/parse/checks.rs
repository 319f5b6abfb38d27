//! JSON of checks to drafts.

use super::{port, port_name};
use crate::Json;
use crate::definition::{
    Command, PortRef, ReadinessCheck, Scheme,
    draft::{CheckDraft, HealthDraft, HealthWord},
    json::{Fields, Read, choice, count, filled, flag, list, object, text, whole, wrong},
    scala_hash_order,
};

const HEALTH_PROTOCOLS: &[(&str, HealthWord)] = &[
    ("HTTP", HealthWord::Http),
    ("HTTPS", HealthWord::Https),
    ("TCP", HealthWord::Tcp),
    ("COMMAND", HealthWord::Command),
    ("MESOS_TCP", HealthWord::MesosTcp),
    ("MESOS_HTTP", HealthWord::MesosHttp),
    ("MESOS_HTTPS", HealthWord::MesosHttps),
];

pub(crate) const SCHEMES: &[(&str, Scheme)] = &[("HTTP", Scheme::Http), ("HTTPS", Scheme::Https)];

/// Whether it is version 6.
const IP_PROTOCOLS: &[(&str, bool)] = &[("IPv4", false), ("IPv6", true)];

pub(super) fn health(value: &Json) -> Read<HealthDraft> {
    let mut it = Fields::of(value);
    let _ = it.optional("ignoreHttp1xx", flag);
    let check = HealthDraft {
        protocol: it.or("protocol", HealthWord::Http, choice(HEALTH_PROTOCOLS)),
        command: it.optional("command", |value| {
            let mut it = object(value)?;
            let line = it.required("value", text);
            it.end(line)
        }),
        path: it.optional("path", text),
        port: port_ref(&mut it),
        ipv6: it.or("ipProtocol", false, choice(IP_PROTOCOLS)),
        grace_seconds: it.or("gracePeriodSeconds", 300, count),
        interval_seconds: it.or("intervalSeconds", 60, count),
        timeout_seconds: it.or(
            "timeoutSeconds",
            20,
            whole(i32::MIN.into(), i32::MAX.into()),
        ),
        delay_seconds: it.or("delaySeconds", 15, count),
        max_failures: it.or("maxConsecutiveFailures", 3, count),
    };
    it.end(check)
}

fn port_ref(it: &mut Fields) -> PortRef {
    PortRef {
        number: it.optional("port", port),
        index: it.optional("portIndex", port),
    }
}

pub(super) fn readiness(value: &Json) -> Read<ReadinessCheck> {
    let statuses = |value: &Json| match list(whole(i32::MIN.into(), i32::MAX.into()))(value)? {
        statuses if statuses.is_empty() => wrong("must name at least one status"),
        statuses => Ok(scala_hash_order::set(statuses, |it: &i32| it.cast_unsigned())),
    };
    let mut it = Fields::of(value);
    let check = ReadinessCheck {
        name: it.or("name", "readinessCheck".into(), filled),
        scheme: it.or("protocol", Scheme::Http, choice(SCHEMES)),
        path: it.or("path", "/".into(), filled),
        port_name: it.or("portName", "http-api".into(), port_name),
        interval_seconds: it.or("intervalSeconds", 30, count),
        timeout_seconds: it.or("timeoutSeconds", 10, whole(1, i32::MAX.into())),
        ready_statuses: it.or("httpStatusCodesForReady", vec![200], statuses),
        keeps_response: it.or("preserveLastResponse", false, flag),
    };
    it.end(check)
}

pub(super) fn check(value: &Json) -> Read<CheckDraft> {
    let mut it = Fields::of(value);
    let check = CheckDraft {
        http: it.optional("http", |value| {
            let mut it = Fields::of(value);
            let port = port_ref(&mut it);
            let path = it.optional("path", filled);
            // Mesos knows no other for checks that are only reported.
            it.or("scheme", (), choice(&[("HTTP", ())]));
            it.end((port, path))
        }),
        tcp: it.optional("tcp", |value| {
            let mut it = Fields::of(value);
            let port = port_ref(&mut it);
            it.end(port)
        }),
        command: it.optional("exec", exec).flatten(),
        interval_seconds: it.or("intervalSeconds", 60, count),
        timeout_seconds: it.or("timeoutSeconds", 20, count),
        delay_seconds: it.or("delaySeconds", 15, count),
    };
    it.end(check)
}

fn exec(value: &Json) -> Read<Option<Command>> {
    let mut it = object(value)?;
    let command = it.must("command", command);
    it.end(command)
}

fn command(value: &Json) -> Read<Command> {
    let mut it = Fields::of(value);
    if it.has("shell") {
        let line = it.required("shell", filled);
        return it.end(Command::Shell(line));
    }
    let argv = it.required("argv", |value| match list(text)(value)? {
        argv if argv.is_empty() => wrong("must name a program"),
        argv => Ok(argv),
    });
    it.end(Command::Argv(argv))
}
