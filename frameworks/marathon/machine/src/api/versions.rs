//! Former definitions of apps.

use super::{
    response::{self, Each, Under},
    request::{Call, Outcome},
    error::Error,
};
use crate::Version;

/// # Errors
/// 422: it is no time.
pub(super) fn version(call: &Call<'_>) -> Result<Version, Error> {
    let version = call.last.parse::<Version>();
    version.map_err(|error| Error::unclear(error.to_string()))
}

/// Newest first.
pub(super) fn of_app(call: &Call<'_>) -> Outcome {
    let app = call.app()?;
    let known = call.view.state.history.apps.get(&app.id);
    let versions = || known.into_iter().flat_map(|it| it.keys().rev());
    Ok(response::ok(&Under("versions", Each(versions))).into())
}

pub(super) fn app(call: &Call<'_>) -> Outcome {
    let version = version(call)?;
    let known = call.view.state.history.apps.get(&call.id);
    match known.and_then(|it| it.get(&version)) {
        Some(app) => Ok(response::ok(&**app).into()),
        None => Err(Error::absent(format!(
            "App '{}' does not exist in version {version}",
            call.id
        ))),
    }
}
