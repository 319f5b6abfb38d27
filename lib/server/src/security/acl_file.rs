//! Loads the ACLs of `--acls`, given either as inline JSON or as a file that is reloaded when it
//! changes.

use crate::{
    auth::acls::{self, Acls, Authorizer, EnforcedBy, OperatorSet},
    flags::{FlagValue, FlagValueError, ValueKind},
    proto::mesos::v1,
    reload::{Reloadable, Reloader},
};
use std::path::{Path, PathBuf};
use tepui_text_file::strip_json_comments;

/// The value of `--acls`.
#[derive(Debug, Clone)]
pub enum AclSource {
    /// ACLs given as inline JSON, and their warnings.
    Inline(Acls, Vec<String>),
    /// Path of the ACL file.
    File(PathBuf),
}

impl FlagValue for AclSource {
    // Keep the path instead of the file's contents, so that the file can be reloaded.
    const KIND: ValueKind = ValueKind::Path;

    fn parse(text: &str) -> Result<AclSource, FlagValueError> {
        if !strip_json_comments(text).trim_start().starts_with('{') {
            return Ok(AclSource::File(text.into()));
        }
        let (acls, warnings) = Acls::parse(text)?;
        Ok(AclSource::Inline(acls, warnings))
    }
}

impl AclSource {
    /// Returns the warnings to show at startup. Errors are left to [`load`].
    pub fn warnings(&self, daemon: EnforcedBy) -> Vec<String> {
        match self {
            AclSource::Inline(acls, warnings) => all_warnings(acls, warnings, daemon),
            AclSource::File(path) => read(path)
                .map(|(acls, warnings)| all_warnings(&acls, &warnings, daemon))
                .unwrap_or_default(),
        }
    }
}

fn all_warnings(acls: &Acls, from_parser: &[String], daemon: EnforcedBy) -> Vec<String> {
    let open_actions = acls.open_actions_problem(daemon);
    let open_actions =
        open_actions.map(|problem| format!("{problem}; {}", tepui_auth::acls::OPEN_ACTIONS_REMEDY));
    let warnings = from_parser.iter().chain(&open_actions);
    warnings
        .map(|warning| format!("--acls: {warning}"))
        .collect()
}

/// Error in loading the ACL file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error("--acls: cannot read {}", path.display())]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The file does not contain valid ACLs.
    #[error("--acls: cannot parse {}", path.display())]
    Parse {
        /// Path of the file.
        path: PathBuf,
        /// The parse error.
        source: acls::AclError,
    },
}

fn read(path: &Path) -> Result<(Acls, Vec<String>), Error> {
    let text = tepui_text_file::read(path).map_err(|source| Error::Read {
        path: path.to_owned(),
        source,
    })?;
    Acls::parse(&text).map_err(|source| Error::Parse {
        path: path.to_owned(),
        source,
    })
}

/// Returns every role that `resource` refers to. A principal sees the resource only if it may view
/// all of them.
#[expect(
    deprecated,
    reason = "agents in a restored state may use the legacy resource format"
)]
pub fn resource_roles(resource: &v1::Resource) -> impl Iterator<Item = &str> {
    let reserved = resource
        .reservations
        .iter()
        .map(v1::resource::ReservationInfo::role);
    let allocated = resource.allocation_info.iter().map(|it| it.role());
    let legacy = resource.role.as_deref().filter(|it| *it != "*");
    reserved.chain(allocated).chain(legacy)
}

/// Loads the ACLs and, if they come from a file, registers it for reloading.
///
/// # Errors
/// The file cannot be read or parsed.
pub fn load(
    source: Option<&AclSource>,
    daemon: EnforcedBy,
    operators: OperatorSet,
    reloader: &Reloader,
) -> Result<Reloadable<Authorizer>, Error> {
    let path = match source {
        None => return Ok(Reloadable::fixed(Authorizer::new(None, operators))),
        Some(AclSource::Inline(acls, _)) => {
            return Ok(Reloadable::fixed(Authorizer::new(
                Some(acls.clone()),
                operators,
            )));
        }
        Some(AclSource::File(path)) => path.clone(),
    };
    let files = vec![path.clone()];
    let read = move || {
        let (acls, warnings) = read(&path)?;
        // Shown on a reload. At startup, logging is not initialized yet.
        for warning in all_warnings(&acls, &warnings, daemon) {
            tracing::warn!("{warning}");
        }
        Ok(Authorizer::new(Some(acls), operators.clone()))
    };
    reloader.watch_merging("--acls", files, read, |rules, previous| {
        rules.with_directory(previous.directory().clone())
    })
}
