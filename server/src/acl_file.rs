//! The access rules of `--acls`: JSON, or a file with it that is read again when it has changed.

use crate::{
    auth::acls::{self, Acls, Operators, Rules},
    flags::{Form, Problem, Value},
    proto::mesos::v1,
    reload::{Live, Reload},
};
use std::path::PathBuf;

/// What `--acls` names.
#[derive(Debug, Clone)]
pub enum Source {
    /// The rules themselves.
    Given(Acls),
    /// Where they are.
    File(PathBuf),
}

impl Value for Source {
    // A file is to be read again later.
    const FORM: Form = Form::Path;

    fn parse(text: &str) -> Result<Source, Problem> {
        match text.trim_start().starts_with('{') {
            true => Ok(Source::Given(read(text)?)),
            false => Ok(Source::File(text.into())),
        }
    }
}

/// Why the file of the rules cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It cannot be read.
    #[error("--acls: {} cannot be read", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// It holds no rules.
    #[error("--acls: {}", path.display())]
    Parse {
        /// The file.
        path: PathBuf,
        /// What is wrong in it.
        source: acls::Error,
    },
}

fn read(text: &str) -> Result<Acls, acls::Error> {
    let (acls, ignored) = Acls::parse(text)?;
    for key in ignored {
        tracing::warn!(key, "--acls: nothing is known by this name: it is left out");
    }
    Ok(acls)
}

/// Every role that a resource tells of: who may not see one of them does not see the resource.
#[expect(
    deprecated,
    reason = "agents of a restored state may be described in the old form"
)]
pub fn roles_of(resource: &v1::Resource) -> impl Iterator<Item = &str> {
    let reserved = resource
        .reservations
        .iter()
        .map(v1::resource::ReservationInfo::role);
    let allocated = resource.allocation_info.iter().map(|it| it.role());
    let old = resource.role.as_deref().filter(|it| *it != "*");
    reserved.chain(allocated).chain(old)
}

/// The rules, now and when their file has changed.
///
/// # Errors
/// The file cannot be used.
pub fn live(
    source: Option<&Source>,
    operators: Operators,
    reload: &Reload,
) -> Result<Live<Rules>, Error> {
    let path = match source {
        None => return Ok(Live::fixed(Rules::new(None, operators))),
        Some(Source::Given(acls)) => {
            return Ok(Live::fixed(Rules::new(Some(acls.clone()), operators)));
        }
        Some(Source::File(path)) => path.clone(),
    };
    reload.live("--acls", vec![path.clone()], move || {
        let text = std::fs::read_to_string(&path).map_err(|source| Error::Read {
            path: path.clone(),
            source,
        })?;
        let acls = read(&text).map_err(|source| Error::Parse {
            path: path.clone(),
            source,
        })?;
        Ok(Rules::new(Some(acls), operators.clone()))
    })
}
