//! Handlers for calendars: excluded days shared by several jobs, such as company holidays or a
//! maintenance week.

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

/// `GET calendars`: returns all calendars with their days.
pub(super) fn list(request: &ApiRequest<'_>) -> HandlerResult {
    let calendars = request.view().state.calendars.iter();
    let calendars: BTreeMap<&str, &ExcludedDays> =
        calendars.map(|(name, it)| (&**name, &**it)).collect();
    Ok(response::ok(&calendars).into())
}

/// `GET calendars/{name}`: returns the days of a calendar.
pub(super) fn get(request: &ApiRequest<'_>) -> HandlerResult {
    let (calendars, name) = (&request.view().state.calendars, request.path_name());
    let days = calendars
        .get(&name)
        .ok_or_else(|| ChronosApiError::bad_request(format!("calendar '{name}' not found")))?;
    Ok(response::ok(&**days).into())
}

/// `PUT calendars/{name}`: sets the days of a calendar, such as `["SAT", "12-25",
/// "2026-12-24/2027-01-06"]`. Jobs that list the calendar in `excludedCalendars` do not run on
/// those days.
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

/// `DELETE calendars/{name}`: deletes a calendar, unless a job uses it.
pub(super) fn delete(request: &ApiRequest<'_>) -> HandlerResult {
    request.submit_no_content(ChronosCommand::SetCalendar(request.path_name(), None))
}
