//! The agent's copy of the directory of teams. It is kept on disk, so that the agent's port stays
//! closed after a restart while no master is reachable.

use crate::{config::AgentSettings, first_start};
use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use std::{path::PathBuf, sync::Arc};
use tepui_service::{
    auth::{BasicAuthenticator, acls::Authorizer, teams::Directory},
    reload::Reloadable,
    security::teams,
};

const FILE: &str = "meta/teams.json";

/// Installs and saves the copies that the leading master sends.
pub(crate) struct DirectoryCopy {
    accounts: Reloadable<BasicAuthenticator>,
    rules: Reloadable<Authorizer>,
    /// Locked while it is written.
    file: Mutex<PathBuf>,
}

impl DirectoryCopy {
    /// Installs the saved copy, if there is one.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(crate) fn load(settings: &AgentSettings) -> Result<Arc<DirectoryCopy>> {
        let file = settings.work_dir.join(FILE);
        if let Some(saved) = first_start::load(&file)? {
            let directory = serde_json::from_value(saved).with_context(|| {
                format!(
                    "{} is invalid: remove it, and the masters send it again",
                    file.display()
                )
            })?;
            teams::install(directory, &settings.authenticator, &settings.authorizer);
        }
        Ok(Arc::new(DirectoryCopy {
            accounts: settings.authenticator.clone(),
            rules: settings.authorizer.clone(),
            file: Mutex::new(file),
        }))
    }

    /// Returns the version of the copy, or 0 without one.
    pub(crate) fn version(&self) -> u64 {
        self.rules.current().directory().version
    }

    /// Applies a new copy at once, and saves it in the background.
    pub(crate) fn replace(self: &Arc<Self>, json: &str) {
        let directory = serde_json::from_str(json).unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read the masters' teams and tokens, so no client is admitted; upgrade this agent");
            Directory::locked()
        });
        teams::install(directory, &self.accounts, &self.rules);
        let copy = self.clone();
        tokio::task::spawn_blocking(move || {
            // Whichever write comes last saves the newest copy.
            let file = copy.file.lock();
            let newest = serde_json::json!(**copy.rules.current().directory());
            if let Err(error) = first_start::save(&file, &newest) {
                tracing::error!(
                    error = format!("{error:#}"),
                    "cannot save the teams and tokens"
                );
            }
        });
    }
}
