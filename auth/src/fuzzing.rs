//! What the fuzz target and the test of its corpus do with an input. Not part of the interface.

use crate::{Credentials, acls::Acls, parse_credential};

/// Reads files of accounts and of access rules.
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
