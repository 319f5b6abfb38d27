//! Protects the data of a project that is already deployed.
//!
//! A service that has data is never deleted with its project or for being omitted. It is suspended,
//! which keeps its volumes until someone deletes it by name.

use crate::sharing::HOST_PREFIX;
use serde_json::Value;
use std::{collections::BTreeMap, fmt};

/// The label with the sources of a service's data by their targets, in JSON.
pub(crate) const MOUNTS_LABEL: &str = "COMPOSE_MOUNTS";

fn mounts(app: &Value) -> BTreeMap<String, String> {
    let label = app["labels"][MOUNTS_LABEL].as_str().unwrap_or_default();
    serde_json::from_str(label).unwrap_or_default()
}

fn id(app: &Value) -> &str {
    app["id"].as_str().unwrap_or_default()
}

/// A change after which a service would not find its data.
#[derive(Debug, PartialEq, Eq)]
pub enum DataConflict {
    /// A service would have something else at the path of its data.
    Replaced {
        /// The service's ID.
        service: String,
        /// The path in its container.
        target: String,
    },
    /// A deployed service would get a further volume, which its instance cannot.
    Added {
        /// The service's ID.
        service: String,
        /// The path in its container.
        target: String,
        /// Whether the service has data already.
        has_data: bool,
    },
    /// A service mounts what another one holds.
    HeldByOther {
        /// The service's ID.
        service: String,
        /// The ID of the one with the data.
        holder: String,
        /// The volume or path.
        source: String,
    },
}

impl fmt::Display for DataConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DataConflict::Replaced { service, target } => write!(
                f,
                "{service} has data at {target}, which it would not find after this change; keep that mount as it \
                 was, or give the data up with `tepui service delete {service}`"
            ),
            DataConflict::Added {
                service,
                target,
                has_data,
            } => {
                let first = if *has_data {
                    "save its data with `tepui cp`, "
                } else {
                    ""
                };
                write!(
                    f,
                    "{service} is deployed, and cannot get a volume for {target}; {first}run `tepui service delete \
                     {service}`, and apply again"
                )
            }
            DataConflict::HeldByOther {
                service,
                holder,
                source,
            } => write!(
                f,
                "{service} would start without the data of {source}, which {holder} has; keep the service's old name, \
                 or give the data up with `tepui service delete {holder}`"
            ),
        }
    }
}

impl std::error::Error for DataConflict {}

/// Checks that `apps` find the data of the `deployed` ones.
///
/// # Errors
/// Returns the first that would not.
pub fn check_data(apps: &[Value], deployed: &[Value]) -> Result<(), DataConflict> {
    for app in apps {
        let (service, wanted) = (id(app).to_owned(), mounts(app));
        let own = deployed.iter().find(|other| id(other) == service);
        let held = own.map(mounts).unwrap_or_default();
        // Another path of the same host is what the user asked for.
        let is_host = |source: &String| source.starts_with(HOST_PREFIX);
        let is_kept = |target: &String, source: &String| match wanted.get(target) {
            Some(new) => is_host(new) == is_host(source),
            None => is_host(source),
        };
        if let Some((target, _)) = held
            .iter()
            .find(|(target, source)| !is_kept(target, source))
        {
            return Err(DataConflict::Replaced {
                service,
                target: target.clone(),
            });
        }
        let is_new =
            |source: &&String| !source.is_empty() && !held.values().any(|own| own == *source);
        for source in wanted.values().filter(is_new) {
            let path = source.trim_start_matches(HOST_PREFIX);
            let holds = |other: &&Value| {
                mounts(other)
                    .values()
                    .any(|theirs| theirs.trim_start_matches(HOST_PREFIX) == path)
            };
            // Services that are in the files together have been checked for a common host.
            let shares = |other: &&Value| {
                is_host(source)
                    && apps
                        .iter()
                        .any(|listed| id(listed) == id(other) && holds(&listed))
            };
            if let Some(holder) = deployed.iter().find(|other| holds(other) && !shares(other)) {
                return Err(DataConflict::HeldByOther {
                    service,
                    holder: id(holder).to_owned(),
                    source: path.to_owned(),
                });
            }
        }
        // All directories of the host share the one volume that ties the service to it.
        let needs_volume = |(target, source): &(&String, &String)| {
            if is_host(source) {
                !held.values().any(is_host)
            } else {
                !held.contains_key(*target)
            }
        };
        if let Some((target, _)) = wanted.iter().find(needs_volume).filter(|_| own.is_some()) {
            return Err(DataConflict::Added {
                service,
                target: target.clone(),
                has_data: !held.is_empty(),
            });
        }
    }
    Ok(())
}

/// Returns the `deployed` services that have volumes and are not among `apps`, without instances.
pub fn suspend_omitted(apps: &[Value], deployed: &[Value]) -> Vec<Value> {
    let has_volume = |app: &&Value| {
        let mut volumes = app["container"]["volumes"].as_array().into_iter().flatten();
        volumes.any(|volume| volume["persistent"].is_object())
    };
    let omitted = deployed
        .iter()
        .filter(|old| !apps.iter().any(|app| id(app) == id(old)));
    let suspend = |app: &Value| {
        let mut fields = app.as_object().cloned().unwrap_or_default();
        fields.retain(|key, _| {
            !["autoscale", "dependencies", "preDeploy", "routes"].contains(&key.as_str())
        });
        fields.insert("instances".to_owned(), 0.into());
        Value::Object(fields)
    };
    omitted.filter(has_volume).map(suspend).collect()
}
