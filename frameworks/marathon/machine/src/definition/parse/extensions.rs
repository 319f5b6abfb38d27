//! Parses `files`, `preDeploy`, `routes` and `canary`. As in `autoscale`, a client's unknown key is
//! an error.

use super::{ParseLimits, is_dns_label, parse_port_name, strict_object};
use crate::{
    OrderedJson,
    definition::{
        Canary, PreDeploy, Route, RoutePort,
        field_table::{CANARY, FILE, POD_PRE_DEPLOY, PRE_DEPLOY, ROUTE},
        json::{
            ParseResult, boolean, integer, list, non_empty_string, non_negative_int, number,
            parse_error, string, string_matching,
        },
    },
};
use tepui_framework_machine::files::ConfigFile;

const DEFAULT_MIN_REQUESTS: u32 = 100;
/// Keeps a canary that promotes itself from doing so while it fails requests.
const DEFAULT_MAX_ERROR_INCREASE: f64 = 5.0;

pub(super) fn parse_files(
    value: &OrderedJson,
    limits: &ParseLimits,
) -> ParseResult<Vec<ConfigFile>> {
    list(|value| {
        let mut fields = strict_object(value, &FILE, limits)?;
        let file = ConfigFile {
            path: fields.required("path", string),
            content: fields.required("content", string),
            template: fields.with_default("template", false, boolean),
        };
        fields.finish(file)
    })(value)
}

pub(super) fn parse_pre_deploy(
    value: &OrderedJson,
    is_pod: bool,
    limits: &ParseLimits,
) -> ParseResult<PreDeploy> {
    let table = if is_pod { &POD_PRE_DEPLOY } else { &PRE_DEPLOY };
    let mut fields = strict_object(value, table, limits)?;
    let pre_deploy = PreDeploy {
        cmd: if is_pod {
            Some(fields.required("cmd", non_empty_string))
        } else {
            fields.optional("cmd", non_empty_string)
        },
        container: is_pod
            .then(|| fields.optional("container", string))
            .flatten(),
    };
    fields.finish(pre_deploy)
}

pub(super) fn parse_routes(value: &OrderedJson, limits: &ParseLimits) -> ParseResult<Vec<Route>> {
    let host = string_matching(
        is_route_host,
        "a lowercase host name such as shop.example.com or *.example.com, with no scheme, port or \
         path",
    );
    let path = string_matching(
        is_route_path,
        "up to 255 letters, digits and /._~- that start with a slash",
    );
    list(|value| {
        let mut fields = strict_object(value, &ROUTE, limits)?;
        let route = Route {
            host: fields.required("host", &host),
            path: fields.optional("path", &path),
            port: fields.optional("port", parse_route_port),
            https: fields.with_default("https", false, boolean),
        };
        fields.finish(route)
    })(value)
}

fn is_route_host(host: &str) -> bool {
    let mut labels = host.strip_prefix("*.").unwrap_or(host).split('.');
    host.len() <= 253 && labels.all(|it| it.len() <= 63 && is_dns_label(it))
}

fn is_route_path(path: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "/._~-".contains(it);
    path.len() <= 255 && path.starts_with('/') && path.chars().all(is_allowed)
}

fn parse_route_port(value: &OrderedJson) -> ParseResult<RoutePort> {
    match value {
        OrderedJson::String(_) => parse_port_name(value).map(RoutePort::Name),
        _ => integer(1, u16::MAX.into())(value).map(RoutePort::Number),
    }
}

pub(super) fn parse_canary(value: &OrderedJson, limits: &ParseLimits) -> ParseResult<Canary> {
    let points = |value: &OrderedJson| match number(0.0)(value)? {
        points if points <= 100.0 => Ok(points),
        points => parse_error(format!("{points} is more than 100 percentage points")),
    };
    let mut fields = strict_object(value, &CANARY, limits)?;
    let promote_after_seconds = fields.optional("promoteAfterSeconds", integer(1, i32::MAX.into()));
    let default_increase = promote_after_seconds.map(|_| DEFAULT_MAX_ERROR_INCREASE);
    let canary = Canary {
        instances: fields.with_default("instances", 1, integer(1, i32::MAX.into())),
        weight: fields.required("weight", integer(0, 100)),
        promote_after_seconds,
        max_error_increase: fields
            .optional("maxErrorIncrease", points)
            .or(default_increase),
        min_requests: fields.with_default("minRequests", DEFAULT_MIN_REQUESTS, non_negative_int),
    };
    fields.finish(canary)
}
