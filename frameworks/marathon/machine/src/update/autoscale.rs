//! Decides the instance count of an app with `autoscale` after a client's change.

use crate::{App, command::CommandRejection, definition::validation_errors::reject_field};

/// Returns the instance count for `app`, which replaces `before`. Its own count applies only if it
/// is new, or if `is_scaled`: the change is about the count, not the definition.
///
/// # Errors
/// Fails if the app is scaled to a count outside its bounds other than 0.
pub(super) fn instance_count(
    before: Option<&App>,
    app: &App,
    is_scaled: bool,
) -> Result<u32, CommandRejection> {
    let Some(autoscale) = &app.autoscale else {
        return Ok(app.instances);
    };
    if !is_scaled {
        return Ok(match before {
            Some(before) if before.is_autoscaling_suspended() => 0,
            before => autoscale.bound(before.unwrap_or(app).instances),
        });
    }
    let (id, count, min, max) = (&app.id, app.instances, autoscale.min, autoscale.max);
    if count == 0 || autoscale.bound(count) == count {
        return Ok(count);
    }
    let error = format!(
        "'{id}' is autoscaled from {min} to {max} instances; to run {count}, change autoscale.min \
         or autoscale.max"
    );
    reject_field("/instances", error)
}
