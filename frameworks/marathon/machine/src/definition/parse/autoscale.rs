//! Parses `autoscale`. Unlike in Marathon's fields, a client's unknown key is an error, because a
//! misspelled target would go unnoticed.

use super::{ParseLimits, strict_object};
use crate::{
    OrderedJson,
    definition::{
        Autoscale, UrlMetric,
        field_table::{AUTOSCALE, URL_METRIC},
        json::{
            ParseResult, integer, non_negative_int, number, parse_error, string, string_matching,
        },
    },
};

const DEFAULT_STABILIZATION_SECONDS: u32 = 300;
const MAX_STABILIZATION_SECONDS: i64 = 86_400;

pub(super) fn parse_autoscale(value: &OrderedJson, limits: &ParseLimits) -> ParseResult<Autoscale> {
    let mut fields = strict_object(value, &AUTOSCALE, limits)?;
    let autoscale = Autoscale {
        min: fields.with_default("min", 1, non_negative_int),
        max: fields.required("max", integer(1, i32::MAX.into())),
        cpu_percent: fields.optional("cpuPercent", parse_target),
        mem_percent: fields.optional("memPercent", parse_target),
        requests_per_second: fields.optional("requestsPerSecond", parse_target),
        metric: fields.optional("metric", |it| parse_metric(it, limits)),
        stabilization_seconds: fields.with_default(
            "stabilizationSeconds",
            DEFAULT_STABILIZATION_SECONDS,
            integer(0, MAX_STABILIZATION_SECONDS),
        ),
    };
    fields.finish(autoscale)
}

fn parse_metric(value: &OrderedJson, limits: &ParseLimits) -> ParseResult<UrlMetric> {
    let mut fields = strict_object(value, &URL_METRIC, limits)?;
    let pointer = string_matching(
        |it| it.is_empty() || it.starts_with('/'),
        "a JSON pointer, such as /queue/length",
    );
    let metric = UrlMetric {
        url: fields.required("url", string),
        json_pointer: fields.optional("jsonPointer", pointer),
        target: fields.required("target", parse_target),
    };
    fields.finish(metric)
}

fn parse_target(value: &OrderedJson) -> ParseResult<f64> {
    match number(f64::MIN)(value)? {
        target if target > 0.0 => Ok(target),
        _ => parse_error("must be greater than 0"),
    }
}
