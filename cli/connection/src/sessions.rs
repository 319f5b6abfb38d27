//! The sessions of `tepui login`, each in a file beside the contexts that only its owner can read.

use crate::{contexts, exit_code::FailureKind};
use anyhow::{Context as _, Result};
use std::{
    io::{ErrorKind, Write as _},
    path::PathBuf,
};
use tepui_auth::teams::{PERSON_PREFIX, secrets};
use tepui_scheduler_api::Credentials;

/// Starts the own name of each token that `tepui login` exchanges for a password.
pub const LOGIN_TOKEN_PREFIX: &str = "login-";

/// Returns whether a principal is such a token.
pub fn is_login_token(principal: &str) -> bool {
    let parts = principal.rsplit_once('/');
    !principal.starts_with(PERSON_PREFIX)
        && parts.is_some_and(|(_, name)| name.starts_with(LOGIN_TOKEN_PREFIX))
}

/// Where the session with one cluster is kept.
#[derive(Debug, Clone, Default)]
pub struct SessionFile(Option<PathBuf>);

impl SessionFile {
    /// A session is sent only to the masters that it came from, as the user has named them.
    pub fn for_masters(masters: &str) -> SessionFile {
        let dir = contexts::config_path().map(|it| it.with_file_name("sessions"));
        SessionFile(dir.map(|it| it.join(secrets::digest(&[masters]))))
    }

    /// Returns the session. If it has ended, the masters say so.
    pub fn load(&self) -> Option<Credentials> {
        let secret = std::fs::read_to_string(self.0.as_ref()?).ok()?;
        let principal = secrets::token_name(&secret)?;
        Some(Credentials { principal, secret })
    }

    /// Replaces the session.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self, token: &str) -> Result<()> {
        let path = self.0.as_ref();
        let (path, dir) = path.zip(path.and_then(|it| it.parent())).ok_or_else(|| {
            FailureKind::Usage.error("cannot keep the session: set HOME or XDG_CONFIG_HOME")
        })?;
        let write = || {
            std::fs::create_dir_all(dir)?;
            let mut file = tempfile::NamedTempFile::new_in(dir)?;
            file.write_all(token.as_bytes())?;
            anyhow::Ok(file.persist(path)?)
        };
        let written = write().with_context(|| format!("cannot write {}", path.display()));
        written.map(drop)
    }

    /// Forgets the session, and returns whether there was one.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove(&self) -> Result<bool> {
        let Some(path) = &self.0 else {
            return Ok(false);
        };
        match std::fs::remove_file(path) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error).with_context(|| format!("cannot remove {}", path.display())),
        }
    }
}
