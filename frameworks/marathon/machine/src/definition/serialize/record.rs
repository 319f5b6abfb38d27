//! The storage format of an app: its API JSON plus internal fields. A pod's JSON is nested under
//! a key of its own.

use crate::{
    App, OrderedJson, Version,
    definition::{build, build_pod, json, parse},
};
use serde::{Serialize, Serializer, ser::SerializeMap};

/// Keys of the internal fields, which clients never see.
const RENEWED_AT_KEY: &str = "renewedAt";
const HAS_SHORT_NAMES_KEY: &str = "hasShortNames";

/// Key of a pod's definition.
const POD_KEY: &str = "pod";

struct StoredApp<'a>(&'a App);

impl Serialize for StoredApp<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        if self.0.is_pod() {
            map.serialize_entry("id", &self.0.id)?;
            map.serialize_entry(POD_KEY, self.0)?;
            // A release without pods ignores unknown keys, and would run the record as an app. It
            // cannot parse this value.
            map.serialize_entry("instances", POD_KEY)?;
            map.serialize_entry("versionInfo", &self.0.version_info)?;
        } else {
            self.0.serialize_fields(&mut map)?;
        }
        map.serialize_entry(RENEWED_AT_KEY, &self.0.version_info.renewed_at)?;
        if self.0.version_info.has_short_names {
            map.serialize_entry(HAS_SHORT_NAMES_KEY, &true)?;
        }
        map.end()
    }
}

/// Encodes an app or pod as a record value.
pub fn to_record(app: &App) -> Vec<u8> {
    // Cannot fail: all keys are strings and all numbers are finite.
    serde_json::to_vec(&StoredApp(app)).unwrap_or_default()
}

/// Decodes an app from a record value. The app is not validated again, because the rules may have
/// changed since it was accepted.
///
/// # Errors
/// Returns a message that describes what cannot be parsed.
pub fn from_record(record: &[u8]) -> Result<App, String> {
    let value: OrderedJson = serde_json::from_slice(record).map_err(|it| it.to_string())?;
    let describe = |parse_errors| {
        let errors = json::group_by_field(parse_errors).into_iter();
        let errors = errors.map(|it| format!("{}: {}", it.path, it.errors.join(", ")));
        errors.collect::<Vec<_>>().join("; ")
    };
    let (version, info, app) = match value.get(POD_KEY) {
        Some(pod) => {
            let draft = parse::stored_pod(pod).map_err(describe)?;
            let info = value.get("versionInfo").map(parse::parse_version_info);
            let info = info.transpose().map_err(describe)?;
            (
                draft.shared.version,
                info,
                build_pod::build_pod(draft, None),
            )
        }
        None => {
            let draft = parse::stored_app(&value).map_err(describe)?;
            (
                draft.version,
                draft.version_info,
                build::build_app(draft, None),
            )
        }
    };
    let renewed_at = value.get(RENEWED_AT_KEY).and_then(OrderedJson::as_str);
    let renewed_at = renewed_at.and_then(|it| it.parse::<Version>().ok());
    let mut app = app.map_err(|it| it.to_string())?;
    app.version = version.unwrap_or_default();
    app.version_info = info.unwrap_or_default();
    app.version_info.renewed_at = renewed_at.unwrap_or_default();
    app.version_info.has_short_names = value.get(HAS_SHORT_NAMES_KEY).is_some();
    Ok(app)
}
