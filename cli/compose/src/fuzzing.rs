//! The entry point for the fuzz target.

use crate::{File, Local, LocalFile, ReadError, Settings, Workspace, translate};

/// Has the same file at every path.
struct Everywhere<'a>(&'a [u8]);

impl Workspace for Everywhere<'_> {
    fn read(&self, _: &str) -> Result<Local, ReadError> {
        Ok(match self.0 {
            [] => Local::Absent,
            bytes => Local::File(LocalFile {
                bytes: bytes.to_vec(),
                is_executable: false,
            }),
        })
    }
}

/// Translates arbitrary bytes as a Compose file. What follows a NUL byte is `.env` and every other file.
///
/// # Panics
/// A project is refused without a reason, or gives a service outside its group.
pub fn compose(data: &[u8]) {
    let mut parts = data.splitn(2, |byte| *byte == 0);
    let documents =
        tepui_spec_file::parse_documents(parts.next().unwrap_or_default()).unwrap_or_default();
    let file = File {
        name: "compose.yaml".to_owned(),
        documents,
    };
    let settings = Settings {
        name: Some("fuzz".to_owned()),
        ..Settings::default()
    };
    match translate(
        &[file],
        &settings,
        &Everywhere(parts.next().unwrap_or_default()),
    ) {
        Err(errors) => assert!(!errors.is_empty()),
        Ok(project) => {
            for app in project.apps {
                let name = app["id"].as_str().and_then(|id| id.strip_prefix("/fuzz/"));
                assert!(name.is_some_and(|name| !name.contains(['/', '.'])), "{app}");
            }
        }
    }
}

#[test]
fn replay_corpus() {
    tepui_model::fuzzing::replay("compose", compose);
}
