//! Entry point shared by the fuzz target and its corpus test. Not part of the public API.

use crate::{
    Credentials,
    acls::Acls,
    parse_credential,
    teams::{Change, Directory, secrets},
};

/// Parses the input as an ACL file, a credentials file, a file with one value, a token and a change
/// of the teams.
pub fn rules(data: &[u8]) {
    let text = tepui_text_file::decode(data);
    let text = text.unwrap_or_else(|_| String::from_utf8_lossy(data).into_owned());
    let stripped = tepui_text_file::strip_json_comments(&text);
    assert_eq!(stripped.len(), text.len());
    let _ = (
        tepui_text_file::secret(&text),
        tepui_text_file::single_value(&text),
    );
    let _ = Acls::parse(&text);
    let _ = secrets::token_name(&text);
    if let Ok(change) = serde_json::from_str::<Change>(&text)
        && let Ok(next) = Directory::default().apply("ops", change, 0, &[1; 32])
    {
        let stored = next.to_stored();
        assert_eq!(Directory::from_stored(Some(&stored), [].into()), next);
    }
    if let Ok((principal, secret)) = parse_credential(&text) {
        let credentials = Credentials::parse(&text)
            .expect("a single credential is also a valid credentials file");
        assert!(credentials.verify(&principal, &secret));
    }
}

#[test]
fn corpus() {
    tepui_model::fuzzing::replay("rules", rules);
}
