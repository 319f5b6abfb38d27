//! Days that several jobs share: a company's holidays, a week of maintenance.

use super::{
    response,
    request::{Call, Outcome},
    error::Error,
};
use crate::{
    command::Ask,
    job::{Dialect, is_name},
    schedule::Days,
};
use std::collections::BTreeMap;

/// `GET calendars`: all of them, with their days.
pub(super) fn list(call: &Call<'_>) -> Outcome {
    let calendars = call.view().state.calendars.iter();
    let calendars: BTreeMap<&str, &Days> = calendars.map(|(name, it)| (&**name, &**it)).collect();
    Ok(response::ok(&calendars).into())
}

/// `GET calendars/{name}`: its days.
pub(super) fn show(call: &Call<'_>) -> Outcome {
    let (calendars, name) = (&call.view().state.calendars, call.name());
    let days = calendars
        .get(&name)
        .ok_or_else(|| Error::invalid(format!("there is no calendar '{name}'")))?;
    Ok(response::ok(&**days).into())
}

/// `PUT calendars/{name}`: jobs with this name among their `excludedCalendars` do not run on the days in the body, such as
/// `["SAT", "12-25", "2026-12-24/2027-01-06"]`.
pub(super) fn close(call: &Call<'_>) -> Outcome {
    let name = call.name();
    if !is_name(&name, Dialect::V3) {
        let text = format!("'{name}' is not made of letters, digits and _ . - alone");
        return Err(Error::invalid(text));
    }
    let days: Vec<String> = call.json()?;
    let days = Days::read(&days).map_err(|it| Error::invalid(it.to_string()))?;
    call.order(Ask::Close(name, Some(days)))
}

/// `DELETE calendars/{name}`: there is none any more. One that jobs use stays.
pub(super) fn open(call: &Call<'_>) -> Outcome {
    call.order(Ask::Close(call.name(), None))
}
