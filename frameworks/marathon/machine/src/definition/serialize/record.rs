//! Apps as they are stored: what clients read, and the one thing that is not for them.

use crate::{
    App, Json, Version,
    definition::{build, json, parse},
};
use serde::{Serialize, Serializer, ser::SerializeMap};

/// A key that clients never see.
const RENEWED_AT: &str = "renewedAt";

struct Stored<'a>(&'a App);

impl Serialize for Stored<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        self.0.write(&mut map)?;
        map.serialize_entry(RENEWED_AT, &self.0.version_info.renewed_at)?;
        map.end()
    }
}

/// The row of an app.
pub fn to_row(app: &App) -> Vec<u8> {
    // Every key is a text and every number is one, so nothing can go wrong.
    serde_json::to_vec(&Stored(app)).unwrap_or_default()
}

/// The app of a row. It was looked at before it was stored, by rules that may have changed since: they
/// are not asked again.
///
/// # Errors
/// What cannot be read.
pub fn from_row(row: &[u8]) -> Result<App, String> {
    let value: Json = serde_json::from_slice(row).map_err(|it| it.to_string())?;
    let draft = parse::stored(&value).map_err(|faults| {
        let problems = json::problems(faults).into_iter();
        let problems = problems.map(|it| format!("{}: {}", it.path, it.errors.join(", ")));
        problems.collect::<Vec<_>>().join("; ")
    })?;
    let renewed_at = value.get(RENEWED_AT).and_then(Json::as_str);
    let renewed_at = renewed_at.and_then(|it| it.parse::<Version>().ok());
    let (version, info) = (draft.version, draft.version_info);
    let mut app = build::app(draft, None).map_err(|it| format!("{it:?}"))?;
    app.version = version.unwrap_or_default();
    app.version_info = info.unwrap_or_default();
    app.version_info.renewed_at = renewed_at.unwrap_or_default();
    Ok(app)
}
