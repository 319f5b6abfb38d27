//! Parses health checks, readiness checks and report-only checks into drafts.

use super::{parse_port, parse_port_name};
use crate::OrderedJson;
use crate::definition::{
    CheckCommand, HttpScheme, PortRef, ReadinessCheck,
    draft::{CheckDraft, HealthCheckDraft, HealthProtocolName},
    json::{
        ObjectParser, ParseResult, boolean, integer, list, non_empty_string, non_negative_int,
        object, one_of, parse_error, string,
    },
    scala_hash_order,
};

const HEALTH_PROTOCOLS: &[(&str, HealthProtocolName)] = &[
    ("HTTP", HealthProtocolName::Http),
    ("HTTPS", HealthProtocolName::Https),
    ("TCP", HealthProtocolName::Tcp),
    ("COMMAND", HealthProtocolName::Command),
    ("MESOS_TCP", HealthProtocolName::MesosTcp),
    ("MESOS_HTTP", HealthProtocolName::MesosHttp),
    ("MESOS_HTTPS", HealthProtocolName::MesosHttps),
];

pub(crate) const SCHEMES: &[(&str, HttpScheme)] =
    &[("HTTP", HttpScheme::Http), ("HTTPS", HttpScheme::Https)];

/// Maps `ipProtocol` to whether it is IPv6.
const IP_PROTOCOLS: &[(&str, bool)] = &[("IPv4", false), ("IPv6", true)];

pub(super) fn parse_health_check(value: &OrderedJson) -> ParseResult<HealthCheckDraft> {
    let mut fields = ObjectParser::new(value);
    let _ = fields.optional("ignoreHttp1xx", boolean);
    let check = HealthCheckDraft {
        protocol: fields.with_default(
            "protocol",
            HealthProtocolName::Http,
            one_of(HEALTH_PROTOCOLS),
        ),
        command: fields.optional("command", |value| {
            let mut fields = object(value)?;
            let command = fields.required("value", string);
            fields.finish(command)
        }),
        path: fields.optional("path", string),
        port: parse_port_ref(&mut fields),
        ipv6: fields.with_default("ipProtocol", false, one_of(IP_PROTOCOLS)),
        grace_seconds: fields.with_default("gracePeriodSeconds", 300, non_negative_int),
        interval_seconds: fields.with_default("intervalSeconds", 60, non_negative_int),
        timeout_seconds: fields.with_default(
            "timeoutSeconds",
            20,
            integer(i32::MIN.into(), i32::MAX.into()),
        ),
        delay_seconds: fields.with_default("delaySeconds", 15, non_negative_int),
        max_failures: fields.with_default("maxConsecutiveFailures", 3, non_negative_int),
    };
    fields.finish(check)
}

fn parse_port_ref(fields: &mut ObjectParser) -> PortRef {
    PortRef {
        number: fields.optional("port", parse_port),
        index: fields.optional("portIndex", parse_port),
    }
}

pub(super) fn parse_readiness_check(value: &OrderedJson) -> ParseResult<ReadinessCheck> {
    let statuses =
        |value: &OrderedJson| match list(integer(i32::MIN.into(), i32::MAX.into()))(value)? {
            statuses if statuses.is_empty() => parse_error("must contain at least one status code"),
            statuses => Ok(scala_hash_order::set_order(statuses, |fields: &i32| {
                fields.cast_unsigned()
            })),
        };
    let mut fields = ObjectParser::new(value);
    let check = ReadinessCheck {
        name: fields.with_default("name", "readinessCheck".into(), non_empty_string),
        scheme: fields.with_default("protocol", HttpScheme::Http, one_of(SCHEMES)),
        path: fields.with_default("path", "/".into(), non_empty_string),
        port_name: fields.with_default("portName", "http-api".into(), parse_port_name),
        interval_seconds: fields.with_default("intervalSeconds", 30, non_negative_int),
        timeout_seconds: fields.with_default("timeoutSeconds", 10, integer(1, i32::MAX.into())),
        ready_statuses: fields.with_default("httpStatusCodesForReady", vec![200], statuses),
        preserve_last_response: fields.with_default("preserveLastResponse", false, boolean),
    };
    fields.finish(check)
}

pub(super) fn parse_check(value: &OrderedJson) -> ParseResult<CheckDraft> {
    let mut fields = ObjectParser::new(value);
    let check = CheckDraft {
        http: fields.optional("http", |value| {
            let mut fields = ObjectParser::new(value);
            let port = parse_port_ref(&mut fields);
            let path = fields.optional("path", non_empty_string);
            // Mesos supports only plain HTTP for report-only checks.
            fields.with_default("scheme", (), one_of(&[("HTTP", ())]));
            fields.finish((port, path))
        }),
        tcp: fields.optional("tcp", |value| {
            let mut fields = ObjectParser::new(value);
            let port = parse_port_ref(&mut fields);
            fields.finish(port)
        }),
        command: fields.optional("exec", parse_exec).flatten(),
        interval_seconds: fields.with_default("intervalSeconds", 60, non_negative_int),
        timeout_seconds: fields.with_default("timeoutSeconds", 20, non_negative_int),
        delay_seconds: fields.with_default("delaySeconds", 15, non_negative_int),
    };
    fields.finish(check)
}

fn parse_exec(value: &OrderedJson) -> ParseResult<Option<CheckCommand>> {
    let mut fields = object(value)?;
    let command = fields.required_opt("command", parse_command);
    fields.finish(command)
}

fn parse_command(value: &OrderedJson) -> ParseResult<CheckCommand> {
    let mut fields = ObjectParser::new(value);
    if fields.has("shell") {
        let line = fields.required("shell", non_empty_string);
        return fields.finish(CheckCommand::Shell(line));
    }
    let argv = fields.required("argv", |value| match list(string)(value)? {
        argv if argv.is_empty() => parse_error("must contain at least the program to run"),
        argv => Ok(argv),
    });
    fields.finish(CheckCommand::Argv(argv))
}
