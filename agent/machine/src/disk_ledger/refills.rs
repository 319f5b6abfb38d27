//! Ends the restarts with which a task would grow a volume for ever, a little after each eviction.

use std::collections::{BTreeMap, BTreeSet};

/// The volumes whose writers were evicted for their team's limit, by path.
#[derive(Debug, Default)]
pub struct VolumeRefills(BTreeMap<String, Attempt>);

/// The latest launch on a volume since its first eviction.
#[derive(Debug, Default)]
struct Attempt {
    command: Option<Vec<String>>,
    was_evicted: bool,
}

impl VolumeRefills {
    /// Records that a container was evicted for what it wrote to `volume`.
    pub fn record_eviction(&mut self, volume: &str) {
        self.0.entry(volume.to_owned()).or_default().was_evicted = true;
    }

    /// Returns whether `command` may start with write access to `volume`. Each command gets one attempt
    /// after an eviction, so that a task can delete from the volume.
    pub fn admit(&mut self, volume: &str, command: &[String]) -> bool {
        let Some(attempt) = self.0.get_mut(volume) else {
            return true;
        };
        if attempt.command.as_deref() != Some(command) {
            attempt.command = Some(command.to_vec());
            attempt.was_evicted = false;
        }
        !attempt.was_evicted
    }

    /// Forgets all volumes but these.
    pub fn retain(&mut self, overfull: &BTreeSet<&str>) {
        self.0.retain(|path, _| overfull.contains(path.as_str()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_gets_one_attempt_while_the_volume_is_overfull() {
        let (writer, cleaner) = (["write".to_owned()], ["clean".to_owned()]);
        let mut refills = VolumeRefills::default();
        refills.record_eviction("data");
        assert!(refills.admit("data", &writer) && refills.admit("data", &writer));
        refills.record_eviction("data");
        assert!(!refills.admit("data", &writer) && refills.admit("other", &writer));
        assert!(refills.admit("data", &cleaner));
        refills.record_eviction("data");
        refills.retain(&BTreeSet::from(["data"]));
        assert!(!refills.admit("data", &cleaner));
        refills.retain(&BTreeSet::new());
        assert!(refills.admit("data", &cleaner));
    }
}
