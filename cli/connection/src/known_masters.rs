//! The masters that a saved context's cluster has named last, in a file beside the contexts. With
//! them, the context outlasts the masters that it was saved with.

use crate::{address, contexts};
use std::{
    io::Write as _,
    path::{Path, PathBuf},
};
use tepui_auth::teams::secrets;

/// Where they are kept. The default keeps none.
#[derive(Debug, Clone, Default)]
pub struct KnownMasters(Option<PathBuf>);

impl KnownMasters {
    /// Needs TLS: without it, the next host at an old master's address would get the credentials.
    pub(crate) fn of_context(masters: &str, ca_file: &Path) -> KnownMasters {
        let dir = contexts::config_path().map(|it| it.with_file_name("masters"));
        let name = secrets::digest(&[masters, &ca_file.to_string_lossy()]);
        KnownMasters(dir.map(|it| it.join(name)))
    }

    fn read(&self) -> Option<Vec<String>> {
        address::parse_masters(&std::fs::read_to_string(self.0.as_ref()?).ok()?).ok()
    }

    /// Appends the known masters to a comma-separated list that lacks them.
    pub(crate) fn after(&self, mut masters: String) -> String {
        for known in self.read().unwrap_or_default() {
            if masters.split(',').all(|it| it != known) {
                masters = format!("{masters},{known}");
            }
        }
        masters
    }

    /// Replaces them. A failure only loses what the context did not need so far.
    pub(crate) fn save(&self, masters: &[String]) {
        let write = || {
            let (path, dir) = self.0.as_ref().and_then(|it| Some((it, it.parent()?)))?;
            std::fs::create_dir_all(dir).ok()?;
            let mut file = tempfile::NamedTempFile::new_in(dir).ok()?;
            file.write_all(masters.join(",").as_bytes()).ok()?;
            file.persist(path).ok()
        };
        if self.read().is_none_or(|it| it != masters) {
            write();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_named_masters_follow_the_configured_ones() {
        let dir = tempfile::tempdir().unwrap();
        let known = KnownMasters(Some(dir.path().join("masters/one")));
        assert_eq!(known.after("a:1".into()), "a:1");
        known.save(&["b:1".into()]);
        known.save(&["c:1".into(), "a:1".into()]);
        assert_eq!(known.after("a:1".into()), "a:1,c:1");
    }
}
