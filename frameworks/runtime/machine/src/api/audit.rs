//! Carries the names of the objects that a request changes from its handler to the audit log.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};
use tepui_model::truncate::truncate_str;

/// The length of the names in one line. The audit log cuts a line at 500 characters, and the longest
/// valid name fits.
const MAX_NAMES_BYTES: usize = 400;

/// A request extension in which the handler leaves the names.
#[derive(Clone, Debug, Default)]
pub struct AuditedObjects(Arc<OnceLock<BTreeSet<String>>>);

impl AuditedObjects {
    /// Names the objects of a request, if it is audited.
    pub fn record<B>(request: &http::Request<B>, names: impl IntoIterator<Item = String>) {
        if let Some(objects) = request.extensions().get::<AuditedObjects>() {
            objects.0.get_or_init(|| names.into_iter().collect());
        }
    }

    /// Describes the `request` with the names, in as many lines as they need.
    pub fn lines(&self, request: &str) -> Vec<String> {
        let mut lists: Vec<String> = Vec::new();
        for name in self.0.get().into_iter().flatten() {
            let name = truncate_str(name, MAX_NAMES_BYTES);
            match lists.last_mut() {
                Some(list) if list.len() + name.len() < MAX_NAMES_BYTES => {
                    list.push_str(", ");
                    list.push_str(&name);
                }
                _ => lists.push(name.into_owned()),
            }
        }
        if lists.is_empty() {
            return vec![request.to_owned()];
        }
        let lines = lists.iter().map(|list| format!("{request} for {list}"));
        lines.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_in_a_line_that_the_log_does_not_cut() {
        let (objects, mut request) = (AuditedObjects::default(), http::Request::new(()));
        assert_eq!(objects.lines("PUT /v2/apps"), ["PUT /v2/apps"]);
        request.extensions_mut().insert(objects.clone());
        AuditedObjects::record(&request, (100..400).map(|index| format!("/a{index}")));
        let lines = objects.lines("PUT /v2/apps");
        assert!(lines[0].starts_with("PUT /v2/apps for /a100, /a101"));
        assert!(lines.iter().all(|line| line.len() < 500));
        assert_eq!(lines.concat().matches("/a").count(), 300 + lines.len());
    }
}
