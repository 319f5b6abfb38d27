//! What an agent determines at its first start and keeps across restarts: the limits of its cgroup
//! and its lifetime, and later whether it was marked gone. Each is a small JSON file next to the
//! checkpoint log.

use crate::own_cgroup::ResourceLimits;
use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use std::{fs, io, path::Path, time::Duration};
use tepui_agent_machine::{Lifetime, model::time::WallTime};
use tepui_protocol::link;

const LIMITS_FILE: &str = "meta/limits.json";
const LIFETIME_FILE: &str = "meta/lifetime.json";
const GONE_FILE: &str = "meta/gone.json";

/// The error of an agent that does not start because it was marked gone.
#[derive(Debug, thiserror::Error)]
#[error(
    "this agent was marked gone; to add its host as a new agent, remove {0} and start it again"
)]
pub(crate) struct MarkedGone(String);

/// Records that an operator has marked the agent gone.
pub(crate) fn remember_gone(work_dir: &Path, reason: &str) {
    if let Err(error) = save(&work_dir.join(GONE_FILE), &json!({ "reason": reason })) {
        tracing::warn!(
            error = format!("{error:#}"),
            "the agent may rejoin at its next start"
        );
    }
}

/// Lets an agent that was marked gone start only if it `may_rejoin`.
///
/// # Errors
/// [`MarkedGone`], or the file cannot be removed.
pub(crate) fn check_not_gone(work_dir: &Path, may_rejoin: bool) -> Result<()> {
    let file = work_dir.join(GONE_FILE);
    match (file.exists(), may_rejoin) {
        (false, _) => Ok(()),
        (true, true) => Ok(fs::remove_file(&file)?),
        (true, false) => Err(MarkedGone(file.display().to_string()).into()),
    }
}

/// Returns whether the checkpoints are those of a registered agent.
pub(crate) fn has_id(records: &[link::Record]) -> bool {
    let has_id = records.iter().rev().find_map(|it| match &it.kind {
        Some(link::record::Kind::Identity(it)) => Some(!it.agent_id.is_empty()),
        _ => None,
    });
    has_id == Some(true)
}

/// Returns the limits for resource detection. A new agent detects and saves them. An agent with an
/// ID uses the saved ones, so that its resources stay the same; one of an older release has none.
///
/// # Errors
/// Fails if the file cannot be read or written.
pub(crate) fn resource_limits(
    work_dir: &Path,
    records: &[link::Record],
    detect: impl FnOnce() -> ResourceLimits,
) -> Result<ResourceLimits> {
    let file = work_dir.join(LIMITS_FILE);
    if has_id(records) {
        let saved = load(&file)?.unwrap_or_default();
        return Ok(ResourceLimits {
            cpus: saved["cpus"].as_f64(),
            memory_mb: saved["mem"].as_u64(),
        });
    }
    let limits = detect();
    save(
        &file,
        &json!({ "cpus": limits.cpus, "mem": limits.memory_mb }),
    )?;
    Ok(limits)
}

/// Returns the agent's lifetime and saves it. `--lifetime` can shorten a saved one, but neither
/// extend nor remove it.
///
/// # Errors
/// Fails if the file cannot be read or written.
pub(crate) fn lifetime(
    work_dir: &Path,
    flag: Option<Duration>,
    now: WallTime,
) -> Result<Option<Lifetime>> {
    let file = work_dir.join(LIFETIME_FILE);
    let flag_ms = flag.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
    let (start_ms, length_ms) = match (load(&file)?, flag_ms) {
        (None, None) => return Ok(None),
        (None, Some(flag_ms)) => ((now.as_secs() * 1e3) as u64, flag_ms),
        (Some(saved), _) => {
            let fields = saved["start_ms"].as_u64().zip(saved["length_ms"].as_u64());
            let (start_ms, length_ms) = fields.with_context(|| invalid_message(&file))?;
            (start_ms, length_ms.min(flag_ms.unwrap_or(u64::MAX)))
        }
    };
    save(
        &file,
        &json!({ "start_ms": start_ms, "length_ms": length_ms }),
    )?;
    Ok(Some(Lifetime {
        start: WallTime(start_ms as f64 / 1e3),
        length: Duration::from_millis(length_ms),
    }))
}

/// Removes the lifetime of an agent that has left. The next start is that of a new agent.
pub(crate) fn remove_lifetime(work_dir: &Path) {
    if let Err(error) = fs::remove_file(work_dir.join(LIFETIME_FILE))
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot remove {LIFETIME_FILE} from the work directory");
    }
}

pub(crate) fn invalid_message(file: &Path) -> String {
    let file = file.display();
    format!("{file} is invalid: restore it, or remove it to start without its contents")
}

/// Reads a JSON file, if it exists.
pub(crate) fn load(file: &Path) -> Result<Option<Value>> {
    match fs::read(file) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .with_context(|| invalid_message(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", file.display())),
    }
}

/// Replaces a file atomically and durably. An unchanged one is not written, so that an agent can
/// restart on a full disk.
pub(crate) fn save(file: &Path, value: &Value) -> Result<()> {
    let text = value.to_string();
    if fs::read_to_string(file).is_ok_and(|it| it == text) {
        return Ok(());
    }
    tepui_safe_fs::replace_file(file, text.as_bytes())
        .with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn work_dir() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("meta")).unwrap();
        dir
    }

    #[test]
    fn only_a_new_agent_detects_limits() {
        let dir = work_dir();
        let limits = |ids: &[&str], memory_mb| {
            let records = ids.iter().map(|id| link::Record {
                kind: Some(link::record::Kind::Identity(link::Identity {
                    agent_id: (*id).to_owned(),
                    ..Default::default()
                })),
            });
            let detect = || ResourceLimits {
                cpus: Some(0.5),
                memory_mb: Some(memory_mb),
            };
            let limits = resource_limits(dir.path(), &Vec::from_iter(records), detect).unwrap();
            (limits.cpus, limits.memory_mb)
        };
        // An agent of an older release.
        assert_eq!(limits(&["", "S0"], 100), (None, None));
        assert_eq!(limits(&["", "S0", ""], 200), (Some(0.5), Some(200)));
        assert_eq!(limits(&["S1"], 300), (Some(0.5), Some(200)));
        assert_eq!(limits(&[], 400), (Some(0.5), Some(400)));
    }

    #[test]
    fn restart_can_only_shorten_the_lifetime() {
        let dir = work_dir();
        let start = |flag: Option<u64>, now| {
            let saved = lifetime(dir.path(), flag.map(Duration::from_secs), WallTime(now));
            saved.unwrap().map(|it| (it.start.0, it.length.as_secs()))
        };
        assert_eq!(start(None, 1.0), None);
        assert_eq!(start(Some(60), 2.0), Some((2.0, 60)));
        assert_eq!(start(Some(90), 3.0), Some((2.0, 60)));
        assert_eq!(start(Some(30), 4.0), Some((2.0, 30)));
        assert_eq!(start(None, 5.0), Some((2.0, 30)));
        remove_lifetime(dir.path());
        assert_eq!(start(Some(90), 6.0), Some((6.0, 90)));

        fs::write(dir.path().join(LIFETIME_FILE), "{}").unwrap();
        let error = lifetime(dir.path(), None, WallTime(7.0)).unwrap_err();
        assert!(error.to_string().contains("lifetime.json is invalid"));
    }
}
