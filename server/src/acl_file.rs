//! The access rules of `--acls`: JSON, or a file with it that is read again when it has changed.

use crate::{
    auth::acls::{self, Acls, Authorizer, OperatorSet},
    flags::{FlagValue, FlagValueError, ValueKind},
    proto::mesos::v1,
    reload::{Reloadable, Reloader},
};
use std::path::PathBuf;

/// What `--acls` names.
#[derive(Debug, Clone)]
pub enum AclSource {
    /// The rules themselves.
    Inline(Acls),
    /// Where they are.
    File(PathBuf),
}

impl FlagValue for AclSource {
    // A file is to be read again later.
    const KIND: ValueKind = ValueKind::Path;

    fn parse(text: &str) -> Result<AclSource, FlagValueError> {
        match text.trim_start().starts_with('{') {
            true => Ok(AclSource::Inline(parse_acls(text)?)),
            false => Ok(AclSource::File(text.into())),
        }
    }
}

/// Why the file of the rules cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It cannot be read.
    #[error("--acls: cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// It holds no rules.
    #[error("--acls: cannot parse {}", path.display())]
    Parse {
        /// The file.
        path: PathBuf,
        /// What is wrong in it.
        source: acls::AclError,
    },
}

fn parse_acls(text: &str) -> Result<Acls, acls::AclError> {
    let (acls, ignored) = Acls::parse(text)?;
    for key in ignored {
        tracing::warn!(key, "--acls: ignoring unknown key");
    }
    Ok(acls)
}

/// Every role that a resource tells of: who may not see one of them does not see the resource.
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

/// The rules, now and when their file has changed.
///
/// # Errors
/// The file cannot be used.
pub fn load(
    source: Option<&AclSource>,
    operators: OperatorSet,
    reloader: &Reloader,
) -> Result<Reloadable<Authorizer>, Error> {
    let path = match source {
        None => return Ok(Reloadable::fixed(Authorizer::new(None, operators))),
        Some(AclSource::Inline(acls)) => {
            return Ok(Reloadable::fixed(Authorizer::new(
                Some(acls.clone()),
                operators,
            )));
        }
        Some(AclSource::File(path)) => path.clone(),
    };
    reloader.watch("--acls", vec![path.clone()], move || {
        let text = std::fs::read_to_string(&path).map_err(|source| Error::Read {
            path: path.clone(),
            source,
        })?;
        let acls = parse_acls(&text).map_err(|source| Error::Parse {
            path: path.clone(),
            source,
        })?;
        Ok(Authorizer::new(Some(acls), operators.clone()))
    })
}
