//! Copies the cluster's certificates into the work directory, where they outlast the masters, and learns
//! which hosts' ACME challenges to answer.

use crate::{values, work_dir::WorkDir};
use anyhow::Result;
use std::{collections::BTreeSet, fs, sync::Arc, time::Duration};
use tepui_discovery::{Cluster, Feed};
use tepui_https::api::{BUNDLE_PATH, Bundle};
use tokio::{sync::watch, time::sleep};

/// The directory of the certificates. HAProxy takes them in the order of their names.
const DIRECTORY: &str = "cluster-certificates";
const INTERVAL: Duration = Duration::from_secs(1);
/// The same after an error, as from masters that keep no certificates.
const ERROR_INTERVAL: Duration = Duration::from_secs(3);

/// A bundle whose certificates are in [`DIRECTORY`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Delivery {
    pub digest: String,
    /// The lines of the map from a host to the account's thumbprint.
    pub challenges: Vec<String>,
}

/// The balancer's end of the connection to the [`Fetcher`].
#[derive(Debug)]
pub(crate) struct Deliveries {
    pub latest: watch::Receiver<Delivery>,
    /// The digest of the delivery that HAProxy has.
    pub loaded: watch::Sender<String>,
}

pub(crate) struct Fetcher {
    latest: watch::Sender<Delivery>,
    loaded: watch::Receiver<String>,
}

pub(crate) fn channel() -> (Fetcher, Deliveries) {
    let ((deliver, latest), (report, loaded)) = (
        watch::channel(Delivery::default()),
        watch::channel(String::new()),
    );
    (
        Fetcher {
            latest: deliver,
            loaded,
        },
        Deliveries {
            latest,
            loaded: report,
        },
    )
}

impl Fetcher {
    /// Asks the leader for its bundle until it is aborted.
    pub async fn run(self, name: String, cluster: Cluster, feed: Feed, dir: Arc<WorkDir>) {
        loop {
            // Masters whose table is not served may have lost the certificates too.
            let is_current = !feed.status.borrow().stale;
            let leader = feed
                .tables
                .borrow()
                .as_ref()
                .map(|table| table.masters.leader.to_string());
            let outcome = match leader.filter(|_| is_current) {
                Some(leader) => self.fetch(&name, &cluster, leader, &dir).await,
                None => Ok(()),
            };
            if let Err(error) = &outcome {
                tracing::debug!("cannot fetch the cluster's certificates: {error:#}");
            }
            sleep(if outcome.is_ok() {
                INTERVAL
            } else {
                ERROR_INTERVAL
            })
            .await;
        }
    }

    async fn fetch(
        &self,
        name: &str,
        cluster: &Cluster,
        leader: String,
        dir: &WorkDir,
    ) -> Result<()> {
        let loaded = self.loaded.borrow().clone();
        let response = cluster
            .api
            .first(leader)
            .master(BUNDLE_PATH, &[("balancer", name), ("have", &loaded)])
            .await?;
        let bundle: Option<Bundle> = serde_json::from_value(response)?;
        let Some(bundle) = bundle.filter(|bundle| bundle.digest != self.latest.borrow().digest)
        else {
            return Ok(());
        };
        save(&bundle, dir).inspect_err(|error| {
            tracing::warn!("cannot save the cluster's certificates: {error:#}")
        })?;
        let challenges = bundle.challenges.iter();
        let challenges = challenges.filter(|(host, thumbprint)| {
            values::is_word(host, ".-") && values::is_word(thumbprint, "-_")
        });
        self.latest.send_replace(Delivery {
            challenges: challenges
                .map(|(host, thumbprint)| format!("{host} {thumbprint}"))
                .collect(),
            digest: bundle.digest,
        });
        Ok(())
    }
}

/// New files are written before old ones go, so a host is never without its certificate.
fn save(bundle: &Bundle, dir: &WorkDir) -> Result<()> {
    let directory = dir.path.join(DIRECTORY);
    fs::create_dir_all(&directory)?;
    let mut current = BTreeSet::new();
    for (position, pem) in bundle.certificates.iter().enumerate() {
        let name = format!(
            "{position:04}-{:016x}.pem",
            values::stable_hash(pem.0.as_bytes())
        );
        if !fs::read(directory.join(&name)).is_ok_and(|held| held == pem.0.as_bytes()) {
            dir.write(&format!("{DIRECTORY}/{name}"), &pem.0)?;
        }
        current.insert(directory.join(name));
    }
    for entry in fs::read_dir(&directory)? {
        let path = entry?.path();
        if !current.contains(&path) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Returns the directory, if it has a certificate.
pub(crate) fn source(dir: &WorkDir) -> Option<std::path::PathBuf> {
    let directory = dir.path.join(DIRECTORY);
    fs::read_dir(&directory).ok()?.next().map(|_| directory)
}
