//! The agent's copy of the directory of teams. It is kept on disk, so that the agent's port stays
//! closed after a restart while no master is reachable.

use crate::{config::AgentSettings, first_start};
use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{path::PathBuf, sync::Arc};
use tepui_protocol::link::DirectoryUpdate;
use tepui_service::{
    auth::{
        BasicAuthenticator,
        acls::Authorizer,
        teams::{AgentCopy, Directory},
    },
    reload::Reloadable,
    security::teams,
};

const FILE: &str = "meta/teams.json";

/// Must be raised when the records gain a field, so that an upgraded agent asks for them again.
const FIELDS_VERSION: u32 = 1;

/// The content of [`FILE`].
#[derive(Serialize, Deserialize)]
struct SavedCopy {
    #[serde(flatten)]
    directory: Directory,
    /// Releases up to 0.2.0 ignore it, and save none.
    hash: Option<u64>,
    /// An agent drops the fields that it does not know, and still saves the hash of the whole.
    #[serde(default)]
    fields_version: u32,
}

impl SavedCopy {
    fn into_copy(self) -> AgentCopy {
        let hash = self.hash.filter(|_| self.fields_version == FIELDS_VERSION);
        AgentCopy {
            directory: self.directory,
            hash: hash.unwrap_or(AgentCopy::UNKNOWN_HASH),
        }
    }
}

/// Installs and saves the copies that the leading master sends.
pub(crate) struct DirectoryCopy {
    accounts: Reloadable<BasicAuthenticator>,
    rules: Reloadable<Authorizer>,
    state: Mutex<State>,
    /// Locked while it is written.
    file: Mutex<PathBuf>,
}

#[derive(Default)]
struct State {
    copy: AgentCopy,
    /// Whether a write is waiting that will save the newest copy.
    is_save_due: bool,
}

impl DirectoryCopy {
    /// Installs the saved copy, if there is one.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(crate) fn load(settings: &AgentSettings) -> Result<Arc<DirectoryCopy>> {
        let (file, mut state) = (settings.work_dir.join(FILE), State::default());
        if let Some(saved) = first_start::load(&file)? {
            let saved: SavedCopy = serde_json::from_value(saved).with_context(|| {
                format!(
                    "{} is invalid: remove it, and the masters send it again",
                    file.display()
                )
            })?;
            state.copy = saved.into_copy();
            teams::install(
                state.copy.directory.clone(),
                &settings.authenticator,
                &settings.authorizer,
            );
        }
        Ok(Arc::new(DirectoryCopy {
            accounts: settings.authenticator.clone(),
            rules: settings.authorizer.clone(),
            state: Mutex::new(state),
            file: Mutex::new(file),
        }))
    }

    /// Returns the rules that have the newest copy.
    pub(crate) fn rules(&self) -> Arc<Authorizer> {
        self.rules.current()
    }

    /// Returns the version of the copy, or 0 without one.
    pub(crate) fn version(&self) -> u64 {
        self.state.lock().copy.directory.version
    }

    /// Returns the hash by which a leader recognizes the copy.
    pub(crate) fn hash(&self) -> u64 {
        self.state.lock().copy.hash
    }

    /// Applies an update at once, and saves the result in the background. Returns `false` if the update
    /// is for another copy.
    pub(crate) fn update(self: &Arc<Self>, update: DirectoryUpdate) -> bool {
        let mut state = self.state.lock();
        let Some(copy) = state.copy.updated(update) else {
            return false;
        };
        teams::install(copy.directory.clone(), &self.accounts, &self.rules);
        state.copy = copy;
        if !std::mem::replace(&mut state.is_save_due, true) {
            let own = self.clone();
            tokio::task::spawn_blocking(move || own.save());
        }
        true
    }

    fn save(&self) {
        let file = self.file.lock();
        let AgentCopy { directory, hash } = {
            let mut state = self.state.lock();
            state.is_save_due = false;
            state.copy.clone()
        };
        let saved = serde_json::json!(SavedCopy {
            directory,
            hash: Some(hash),
            fields_version: FIELDS_VERSION
        });
        if let Err(error) = first_start::save(&file, &saved) {
            tracing::error!(
                error = format!("{error:#}"),
                "cannot save the teams and tokens"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn copy_of_an_older_agent_is_used_but_requested_again() {
        let load = |saved| {
            serde_json::from_value::<SavedCopy>(saved)
                .unwrap()
                .into_copy()
        };
        let older = load(json!({"enforced": true, "hash": 7}));
        assert!(older.directory.enforced);
        assert_eq!(older.hash, AgentCopy::UNKNOWN_HASH);
        let own = load(json!({"hash": 7, "fields_version": FIELDS_VERSION}));
        assert_eq!(own.hash, 7);
    }
}
