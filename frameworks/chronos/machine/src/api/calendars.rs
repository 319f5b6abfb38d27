//! Days that several jobs share: a company's holidays, a week of maintenance.

use super::{
    error::ChronosApiError,
    request::{ApiRequest, HandlerResult},
    response,
};
use crate::{
    command::ChronosCommand,
    job::{ChronosApiVersion, is_valid_name},
    schedule::ExcludedDays,
};
use std::collections::BTreeMap;

/// `GET calendars`: all of them, with their days.
pub(super) fn list(request: &ApiRequest<'_>) -> HandlerResult {
    let calendars = request.view().state.calendars.iter();
    let calendars: BTreeMap<&str, &ExcludedDays> =
        calendars.map(|(name, it)| (&**name, &**it)).collect();
    Ok(response::ok(&calendars).into())
}

/// `GET calendars/{name}`: its days.
pub(super) fn get(request: &ApiRequest<'_>) -> HandlerResult {
    let (calendars, name) = (&request.view().state.calendars, request.path_name());
    let days = calendars
        .get(&name)
        .ok_or_else(|| ChronosApiError::bad_request(format!("calendar '{name}' not found")))?;
    Ok(response::ok(&**days).into())
}

/// `PUT calendars/{name}`: jobs with this name among their `excludedCalendars` do not run on the days in the body, such as
/// `["SAT", "12-25", "2026-12-24/2027-01-06"]`.
pub(super) fn put(request: &ApiRequest<'_>) -> HandlerResult {
    let name = request.path_name();
    if !is_valid_name(&name, ChronosApiVersion::V3) {
        let message = format!(
            "invalid calendar name '{name}': expected only letters, digits, '_', '.' and '-'"
        );
        return Err(ChronosApiError::bad_request(message));
    }
    let days: Vec<String> = request.parse_body()?;
    let days =
        ExcludedDays::parse(&days).map_err(|it| ChronosApiError::bad_request(it.to_string()))?;
    request.submit_no_content(ChronosCommand::SetCalendar(name, Some(days)))
}

/// `DELETE calendars/{name}`: there is none any more. One that jobs use stays.
pub(super) fn delete(request: &ApiRequest<'_>) -> HandlerResult {
    request.submit_no_content(ChronosCommand::SetCalendar(request.path_name(), None))
}
