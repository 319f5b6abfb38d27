//! Refuses data that two services share, unless they are sure to run on the host that has it.

use crate::{Report, mounts::is_within, tree::Item};
use serde_json::Value;
use std::fmt;

/// Where the data of a mount is.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    Anonymous,
    Named(String),
    /// A volume that stands for this path.
    Local(String),
    /// This path of a host.
    Host(String),
}

/// The prefix of the [identity](Source::identity) of a host's path.
pub(crate) const HOST_PREFIX: &str = "host:";

impl Source {
    /// Returns the text that a deployed service stores, to recognize the data later.
    pub fn identity(&self) -> String {
        match self {
            Source::Anonymous => String::new(),
            Source::Named(name) | Source::Local(name) => name.clone(),
            Source::Host(path) => format!("{HOST_PREFIX}{path}"),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Anonymous => f.write_str("an anonymous volume"),
            Source::Named(name) => write!(f, "the volume {name}"),
            Source::Local(path) | Source::Host(path) => f.write_str(path),
        }
    }
}

/// A mount of data.
#[derive(Debug)]
pub(crate) struct Mount {
    pub app_id: Value,
    pub service: String,
    pub item: Item,
    pub source: Source,
    pub is_read_only: bool,
}

pub(crate) fn check(mounts: &[Mount], apps: &[Value], report: &mut Report) {
    let host_of = |mount: &Mount| {
        let app = apps.iter().find(|app| app["id"] == mount.app_id)?;
        let mut constraints = app["constraints"].as_array()?.iter();
        let is_exact = |operator: &str| operator.eq_ignore_ascii_case("IS");
        constraints.find(|constraint| {
            constraint[0] == "hostname" && constraint[1].as_str().is_some_and(is_exact)
        })?[2]
            .as_str()
    };
    let overlap = |one: &str, other: &str| is_within(one, other) || is_within(other, one);
    for (position, mount) in mounts.iter().enumerate() {
        let conflict = mounts[..position].iter().find_map(|other| {
            let remedy = match (&mount.source, &other.source) {
                _ if mount.is_read_only && other.is_read_only => return None,
                (Source::Host(own), Source::Host(theirs)) if overlap(own, theirs) => {
                    if mount.service == other.service
                        || host_of(mount).is_some_and(|host| Some(host) == host_of(other))
                    {
                        return None;
                    }
                    "give both the same x-tepui: {constraints: [[hostname, IS, HOST]]}"
                }
                (Source::Named(own), Source::Named(theirs)) if own == theirs => SEPARATE,
                (
                    Source::Local(own) | Source::Host(own),
                    Source::Local(theirs) | Source::Host(theirs),
                ) if overlap(own, theirs) => SEPARATE,
                _ => return None,
            };
            Some(format!(
                "{} also mounts {}, and the two might not see the same data; {remedy}",
                other.service, other.source
            ))
        });
        report
            .errors
            .extend(conflict.map(|message| mount.item.problem(message)));
    }
}

const SEPARATE: &str = "mount it once, or use an absolute path and a constraint to one host, or write the services as a pod";
