//! `healthcheck` and `stop_grace_period`.

use crate::{
    Result, command,
    service::{Context, Service},
    tree::{Item, Kind},
};
use serde_json::json;

const DEFAULT_SECONDS: u32 = 30;
const DEFAULT_RETRIES: u32 = 3;
const DEFAULT_STOP_SECONDS: u32 = 10;
/// Compose never stops an unhealthy container, so files allow too little time for a database's first
/// start. This time ends with the first success.
const MIN_GRACE_SECONDS: u32 = 300;
const FIRST_CHECK_SECONDS: u32 = 1;

pub(crate) fn read(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    let stop = service
        .item
        .get("stop_grace_period")
        .map_or(Ok(DEFAULT_STOP_SECONDS), seconds)?;
    service.app["taskKillGracePeriodSeconds"] = stop.into();
    let Some(check) = service.item.get("healthcheck") else {
        return Ok(());
    };
    let keys = [
        "test",
        "interval",
        "timeout",
        "retries",
        "start_period",
        "disable",
    ];
    check.check_keys(&keys, &["start_interval"], context.report)?;
    if check.flag("disable")? {
        return Ok(());
    }
    let Some(test) = check.get("test") else {
        context
            .report
            .warnings
            .push(check.problem("ignored: an image's own check is not used, so add a test"));
        return Ok(());
    };
    let command = match (&test.kind, &test.texts()?[..]) {
        (Kind::Text(line), _) => line.clone(),
        (_, ["NONE", ..]) => return Ok(()),
        (_, ["CMD", words @ ..]) if !words.is_empty() => command::quote(words),
        // Further words are the shell's arguments.
        (_, ["CMD-SHELL", line]) => (*line).to_owned(),
        (_, ["CMD-SHELL", words @ ..]) if !words.is_empty() => {
            format!("sh -c {}", command::quote(words))
        }
        _ => {
            return Err(test.problem(
                "expected a command line, or a list that starts with CMD, CMD-SHELL or NONE",
            ));
        }
    };
    // Zero means the default.
    let setting = |key: &str, parse: fn(&Item) -> Result<u32>, default: u32| {
        let value = check.get(key).map(parse).transpose();
        value.map(|value| value.filter(|value| *value > 0).unwrap_or(default))
    };
    service.app["healthChecks"] = json!([{
        "protocol": "COMMAND",
        "command": {"value": command},
        "delaySeconds": FIRST_CHECK_SECONDS,
        "intervalSeconds": setting("interval", seconds, DEFAULT_SECONDS)?,
        "timeoutSeconds": setting("timeout", seconds, DEFAULT_SECONDS)?,
        "maxConsecutiveFailures": setting("retries", Item::count, DEFAULT_RETRIES)?,
        "gracePeriodSeconds": setting("start_period", seconds, 0)?.max(MIN_GRACE_SECONDS),
    }]);
    Ok(())
}

/// Reads a duration such as `1m30s`, and rounds it up.
fn seconds(item: &Item) -> Result<u32> {
    let invalid =
        || item.problem("expected a time with units, such as 10s or 1m30s, of at most 1000h");
    let is_number = |letter: char| letter.is_ascii_digit() || letter == '.';
    let (mut rest, mut total) = (item.text()?.trim(), 0.0);
    if rest == "0" {
        return Ok(0);
    }
    loop {
        let (number, after) =
            rest.split_at(rest.find(|letter| !is_number(letter)).ok_or_else(invalid)?);
        let unit;
        (unit, rest) = after.split_at(after.find(is_number).unwrap_or(after.len()));
        let factor = match unit {
            "ns" => 1e-9,
            "us" | "µs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return Err(invalid()),
        };
        total += factor * number.parse::<f64>().map_err(|_| invalid())?;
        if rest.is_empty() {
            return if total <= 3.6e6 {
                Ok(total.ceil() as u32)
            } else {
                Err(invalid())
            };
        }
    }
}
