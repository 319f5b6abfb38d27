//! Entry point shared by the fuzz target and its corpus test. Not part of the public API.

use crate::{Credentials, acls::Acls, parse_credential};

/// Parses the input as an ACL file and as a credentials file.
pub fn rules(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = Acls::parse(&text);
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
