//! Apps as they are stored: what clients read, and the one thing that is not for them.

use crate::{
    App, OrderedJson, Version,
    definition::{build, json, parse},
};
use serde::{Serialize, Serializer, ser::SerializeMap};

/// A key that clients never see.
const RENEWED_AT_KEY: &str = "renewedAt";

struct StoredApp<'a>(&'a App);

impl Serialize for StoredApp<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        self.0.serialize_fields(&mut map)?;
        map.serialize_entry(RENEWED_AT_KEY, &self.0.version_info.renewed_at)?;
        map.end()
    }
}

/// The row of an app.
pub fn to_record(app: &App) -> Vec<u8> {
    // Every key is a text and every number is one, so nothing can go wrong.
    serde_json::to_vec(&StoredApp(app)).unwrap_or_default()
}

/// The app of a row. It was looked at before it was stored, by rules that may have changed since: they
/// are not asked again.
///
/// # Errors
/// What cannot be read.
pub fn from_record(record: &[u8]) -> Result<App, String> {
    let value: OrderedJson = serde_json::from_slice(record).map_err(|it| it.to_string())?;
    let draft = parse::stored_app(&value).map_err(|parse_errors| {
        let errors = json::group_by_field(parse_errors).into_iter();
        let errors = errors.map(|it| format!("{}: {}", it.path, it.errors.join(", ")));
        errors.collect::<Vec<_>>().join("; ")
    })?;
    let renewed_at = value.get(RENEWED_AT_KEY).and_then(OrderedJson::as_str);
    let renewed_at = renewed_at.and_then(|it| it.parse::<Version>().ok());
    let (version, info) = (draft.version, draft.version_info);
    let mut app = build::build_app(draft, None).map_err(|it| format!("{it:?}"))?;
    app.version = version.unwrap_or_default();
    app.version_info = info.unwrap_or_default();
    app.version_info.renewed_at = renewed_at.unwrap_or_default();
    Ok(app)
}
