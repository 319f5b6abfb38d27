//! The gate for features that an older scheduler would drop or ignore.
//!
//! A write that uses such a [`Feature`] is refused while a process that could lead lacks it. The
//! first one that is accepted raises the [format version](crate::format), after which older
//! processes do not lead. Until then, the scheduler can be downgraded.
//!
//! The gate examines records and not requests, so that no route, import or rollback bypasses it.
//! It is part of the checks of the [`StorageQuota`](crate::StorageQuota).

use crate::{InvalidRecord, RecordWrite, StoredRecord, format};
use serde::Deserialize;
use std::collections::BTreeSet;

/// The record of a raised format version. It also stops release 343276d, which ignores the format
/// marker but rejects records of an unknown kind.
const VERSION_RECORD: &str = "~format";

/// The format of the first release that keeps teams apart.
const TEAMS_VERSION: u32 = 2;

/// Something stored that older releases would drop, ignore or misread.
#[derive(Clone, Copy, Debug)]
pub struct Feature {
    /// What the user calls it, such as the name of a field.
    pub name: &'static str,
    /// The format version that introduces it. All new features of one release share a version.
    pub format_version: u32,
    /// The cluster version that it needs from the masters, or 1. A format version needs the highest
    /// one among its features.
    pub cluster_version: u64,
    /// Returns whether a record uses it. Called for every write until the version is raised.
    pub is_used_by: fn(&StoredRecord) -> bool,
}

/// Returns whether a record has a value at a JSON pointer, such as `/pod/priority`.
pub fn has_field(record: &StoredRecord, pointer: &str) -> bool {
    let is_mentioned = str::from_utf8(&record.value)
        .is_ok_and(|text| pointer.split('/').all(|it| text.contains(it)));
    is_mentioned
        && serde_json::from_slice::<serde_json::Value>(&record.value)
            .is_ok_and(|it| it.pointer(pointer).is_some())
}

/// Returns the newest format version that a scheduler with these features reads.
pub fn supported_version(features: &[Feature]) -> u32 {
    let versions = features.iter().map(|feature| feature.format_version);
    versions.max().unwrap_or(format::DEFAULT_VERSION)
}

/// The leading master's list of the clients that watch a scheduler's leader record. Every process
/// of every release does so, whether it leads or stands by.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Candidates {
    /// Whether the clients of the previous leading master have had time to reconnect.
    pub complete: bool,
    /// The masters' cluster version.
    pub cluster_version: u64,
    /// Whether teams are on.
    #[serde(default)]
    pub teams: bool,
    /// The clients.
    pub watchers: Vec<Candidate>,
}

/// A process that takes part in the election.
#[derive(Clone, Debug, Deserialize)]
pub struct Candidate {
    /// The address from which it connects to the master.
    pub address: String,
    /// The result of [`Candidate::encode_label`]. Releases before 0.2.0 send none.
    pub label: String,
}

impl Candidate {
    /// Returns the label with which a process announces itself to the masters.
    pub fn encode_label(supported_version: u32, url: &str) -> String {
        format!("format={supported_version} {url}")
    }

    /// Returns the newest format version that the process reads, and its name for messages.
    fn identify(&self) -> (u32, String) {
        let labeled = self.label.strip_prefix("format=").and_then(|rest| {
            let (version, url) = rest.split_once(' ')?;
            Some((version.parse().ok()?, url.to_owned()))
        });
        labeled.unwrap_or_else(|| {
            let name = format!("the one that connects to the masters from {}", self.address);
            (format::DEFAULT_VERSION, name)
        })
    }
}

/// A feature cannot be used yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{feature} cannot be used yet: {reason}")]
pub struct FeatureUnavailable {
    /// The feature's name.
    pub feature: &'static str,
    /// What prevents it, and the remedy.
    pub reason: String,
}

/// Decides which features may be stored. The default has no features, and so refuses nothing.
#[derive(Debug, Default)]
pub struct FeatureGate {
    /// The features that are newer than the stored format.
    pending: Vec<Feature>,
    raised_version: Option<u32>,
    /// The latest list, or why there is none.
    candidates: Option<Result<Candidates, String>>,
}

impl FeatureGate {
    /// Recovers the gate, and removes its own record from `records`.
    pub(crate) fn recover(
        features: &[Feature],
        records: &mut Vec<StoredRecord>,
    ) -> Result<FeatureGate, InvalidRecord> {
        let mut gate = FeatureGate {
            pending: features.to_vec(),
            ..FeatureGate::default()
        };
        for record in records.extract_if(.., |record| record.name == VERSION_RECORD) {
            let version = format::check(Some(&record.value), supported_version(features));
            gate.raise(version.map_err(|error| InvalidRecord {
                name: record.name,
                reason: error.to_string(),
            })?);
        }
        Ok(gate)
    }

    /// Returns the format version of the records, including those that are not durable yet.
    pub fn format_version(&self) -> u32 {
        self.raised_version.unwrap_or(format::DEFAULT_VERSION)
    }

    /// Returns whether any feature still depends on [`FeatureGate::observe`].
    pub fn has_pending_features(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Takes the latest list of candidates, or the error of the request for it.
    pub fn observe(&mut self, candidates: Result<Candidates, String>) {
        self.candidates = Some(candidates);
    }

    /// Returns whether the next step raises the format, because teams are on. An older process
    /// would admit its own accounts to all of them.
    pub fn must_raise(&self) -> bool {
        matches!(&self.candidates, Some(Ok(it)) if it.teams)
            && (self.pending.iter()).any(|it| it.format_version == TEAMS_VERSION)
    }

    /// Checks that `feature` may be used. A step that no client caused cannot be refused, so it
    /// must call this before it uses a feature.
    ///
    /// # Errors
    /// A process or the masters lack the feature, or may lack it.
    pub fn check(&self, feature: &Feature) -> Result<(), FeatureUnavailable> {
        match self.blocker(feature.format_version) {
            None => Ok(()),
            Some(reason) => Err(FeatureUnavailable {
                feature: feature.name,
                reason,
            }),
        }
    }

    /// Returns what prevents raising the format to `version`, with the remedy.
    pub fn blocker(&self, version: u32) -> Option<String> {
        let needed_cluster_version = self
            .pending
            .iter()
            .filter(|feature| feature.format_version <= version)
            .map(|feature| feature.cluster_version)
            .max()?;
        let unknown = |cause: &str| {
            format!(
                "the masters have not listed this scheduler's processes ({cause}); try again, and \
                 upgrade any master that is older than 0.2.0"
            )
        };
        let candidates = match &self.candidates {
            Some(Ok(candidates)) if candidates.complete => candidates,
            Some(Ok(_)) => return Some(unknown("the leading master has just changed")),
            Some(Err(cause)) => return Some(unknown(cause)),
            None => return Some(unknown("no response yet")),
        };
        if candidates.cluster_version < needed_cluster_version {
            return Some(format!(
                "the cluster is at version {}, and version {needed_cluster_version} is needed; \
                 upgrade the masters and run `tepui master upgrade`",
                candidates.cluster_version
            ));
        }
        // A process that is older than the stored format already cannot lead.
        let blocking_versions = self.format_version()..version;
        let older: BTreeSet<String> = candidates
            .watchers
            .iter()
            .map(Candidate::identify)
            .filter(|(supported, _)| blocking_versions.contains(supported))
            .map(|(_, name)| name)
            .collect();
        (!older.is_empty()).then(|| {
            format!(
                "older processes of this scheduler could become the leader; upgrade or stop {}",
                Vec::from_iter(older).join(" and ")
            )
        })
    }

    /// Checks every feature that `writes` use.
    pub(crate) fn check_writes(&self, writes: &[RecordWrite]) -> Result<(), FeatureUnavailable> {
        self.pending_used_by(writes)
            .try_for_each(|feature| self.check(feature))
    }

    /// Raises the format version as far as `writes` need, and appends the record of that.
    pub(crate) fn raise_for(&mut self, writes: &mut Vec<RecordWrite>) {
        let used = self.pending_used_by(writes);
        let needed = used.map(|feature| feature.format_version).max();
        if let Some(version) = needed.max(self.must_raise().then_some(TEAMS_VERSION)) {
            self.raise(version);
            writes.push(RecordWrite::Put(StoredRecord {
                name: VERSION_RECORD.to_owned(),
                value: version.to_string().into(),
            }));
        }
    }

    fn raise(&mut self, version: u32) {
        self.raised_version = Some(version);
        self.pending
            .retain(|feature| feature.format_version > version);
    }

    fn pending_used_by(&self, writes: &[RecordWrite]) -> impl Iterator<Item = &Feature> {
        self.pending.iter().filter(move |feature| {
            writes.iter().any(|write| match write {
                RecordWrite::Put(record) => (feature.is_used_by)(record),
                RecordWrite::Remove(_) => false,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: Feature = Feature {
        name: "files",
        format_version: 2,
        cluster_version: 1,
        is_used_by: |record| record.value == "files",
    };
    const GANG: Feature = Feature {
        name: "gang",
        format_version: 3,
        cluster_version: 4,
        is_used_by: |record| record.value == "gang",
    };

    fn record(name: &str, value: &'static str) -> StoredRecord {
        StoredRecord {
            name: name.to_owned(),
            value: value.into(),
        }
    }

    fn put(value: &'static str) -> Vec<RecordWrite> {
        vec![RecordWrite::Put(record("jobs/a", value))]
    }

    fn candidates(complete: bool, cluster_version: u64, labels: &[&str]) -> Candidates {
        let watchers = labels.iter().map(|label| Candidate {
            address: "10.0.0.7:40000".to_owned(),
            label: (*label).to_owned(),
        });
        Candidates {
            complete,
            cluster_version,
            teams: false,
            watchers: watchers.collect(),
        }
    }

    fn gate_with(cluster_version: u64, labels: &[&str]) -> FeatureGate {
        let mut gate = FeatureGate::recover(&[FILES, GANG], &mut Vec::new()).unwrap();
        gate.observe(Ok(candidates(true, cluster_version, labels)));
        gate
    }

    #[track_caller]
    fn assert_refused(gate: &FeatureGate, feature: &'static str, reason: &str) {
        let error = gate.check_writes(&put(feature)).unwrap_err();
        assert_eq!(error.feature, feature);
        assert!(error.reason.contains(reason), "{error}");
    }

    #[test]
    fn older_process_blocks_only_the_features_that_it_lacks() {
        let newest = Candidate::encode_label(3, "http://a");
        let gate = gate_with(4, &[&newest, "format=2 http://b"]);
        assert_eq!(gate.check_writes(&put("files")), Ok(()));
        assert_refused(&gate, "gang", "upgrade or stop http://b");
    }

    #[test]
    fn process_without_a_valid_label_has_no_features() {
        for label in ["", "format=x http://b"] {
            let gate = gate_with(4, &[label]);
            assert_refused(&gate, "files", "from 10.0.0.7:40000");
            assert_eq!(gate.check_writes(&put("plain")), Ok(()));
        }
    }

    #[test]
    fn feature_waits_for_its_cluster_version() {
        let gate = gate_with(3, &[]);
        assert_eq!(gate.check(&FILES), Ok(()));
        assert_refused(&gate, "gang", "tepui master upgrade");
    }

    #[test]
    fn refuses_while_the_list_is_missing_or_may_be_incomplete() {
        let mut gate = FeatureGate::recover(&[FILES], &mut Vec::new()).unwrap();
        assert_refused(&gate, "files", "no response yet");
        gate.observe(Ok(candidates(true, 1, &[])));
        gate.observe(Err("timed out".to_owned()));
        assert_refused(&gate, "files", "timed out");
        gate.observe(Ok(candidates(false, 1, &[])));
        assert_refused(&gate, "files", "has just changed");
        gate.observe(Ok(candidates(true, 1, &[])));
        assert_eq!(gate.check(&FILES), Ok(()));
    }

    #[test]
    fn only_the_first_use_raises_the_format() {
        let mut gate = gate_with(4, &[]);
        let raised = RecordWrite::Put(record("~format", "2"));
        for (value, added, version) in [
            ("plain", None, 1),
            ("files", Some(&raised), 2),
            ("files", None, 2),
        ] {
            let mut writes = put(value);
            gate.raise_for(&mut writes);
            assert_eq!((writes.get(1), gate.format_version()), (added, version));
        }
    }

    #[test]
    fn raised_format_survives_a_failover_and_excludes_older_processes() {
        let mut records = vec![record("jobs/a", "files"), record("~format", "2")];
        assert!(FeatureGate::recover(&[], &mut records.clone()).is_err());
        let mut gate = FeatureGate::recover(&[FILES, GANG], &mut records).unwrap();
        assert_eq!(records, [record("jobs/a", "files")]);
        assert_eq!(gate.check(&FILES), Ok(()));
        gate.observe(Ok(candidates(true, 4, &[""])));
        assert_eq!(gate.check(&GANG), Ok(()));
    }
}
