//! The keys of objects, relative to the [cluster's folder](cluster_folder).
//!
//! Below each kind comes the owner: the Unix user for which the masters authorize a read.

use crate::{Kind, segment::Cursor};
use tepui_model::hash;
use tepui_workload::{
    results::UPLOAD_PREFIX,
    services::id::{service_prefix, task_id_prefix},
};

/// Starts the name of a cluster's folder.
pub const CLUSTER_PREFIX: &str = "tepui-";
/// Ends the name of a backup of the masters, which starts with its time.
pub const MASTERS_SUFFIX: &str = ".backup";
/// The `strftime` format of the times in names.
pub const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// Leaves room for a hash within a file system's 255 bytes.
const MAX_NAME_BYTES: usize = 200;
const MAX_FOLDER_DEPTH: usize = 6;
/// A task's ID has at least this much of its job's name, however it was shortened.
const JOB_NAME_CHARS: usize = 50;

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"._-:".contains(&byte)
}

/// Returns a name that every bucket and file system takes. Other bytes are written as `=XX`.
pub fn escape(text: &str) -> String {
    let mut name = String::with_capacity(text.len());
    for byte in text.bytes() {
        if is_plain(byte) && !(name.is_empty() && byte == b'.') {
            name.push(byte.into());
        } else {
            name += &format!("={byte:02X}");
        }
    }
    if name.is_empty() || name.len() > MAX_NAME_BYTES {
        name.truncate(MAX_NAME_BYTES);
        name += &format!("=={:016x}", hash::bytes(hash::SEED, text.as_bytes()));
    }
    name
}

/// Reverses [`escape`], unless that has shortened the text.
pub fn unescape(name: &str) -> Option<String> {
    let mut pieces = name.split('=');
    let mut bytes = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (code, rest) = piece.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(code, 16).ok()?);
        bytes.extend(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

/// Returns the folder that holds all objects of a cluster.
pub fn cluster_folder(cluster_id: &str) -> String {
    format!("{CLUSTER_PREFIX}{}", escape(cluster_id))
}

fn folder(kind: Kind, names: &[&str]) -> String {
    let names = names.iter().map(|name| format!("/{}", escape(name)));
    format!("{}{}", kind.name(), String::from_iter(names))
}

/// Returns when the backup of the masters with this key was taken, in seconds since the epoch. A copy of an
/// archive has other times of modification.
pub fn masters_backup_time(key: &str) -> Option<u64> {
    let name = key.rsplit('/').next()?.strip_suffix(MASTERS_SUFFIX)?;
    let time = jiff::civil::DateTime::strptime(TIME_FORMAT, name).ok()?;
    jiff::tz::Offset::UTC
        .to_timestamp(time)
        .ok()?
        .as_second()
        .try_into()
        .ok()
}

/// Returns the owner of an object. The masters' backups have none.
pub fn owner_of(key: &str) -> Option<String> {
    let (_, rest) = key.split_once('/')?;
    unescape(rest.split_once('/')?.0)
}

/// Returns the timestamp in the ID of a job's task, and as much of the job's name as it has.
pub fn parse_job_task(task: &str) -> Option<(i64, &str)> {
    let mut fields = task.strip_prefix("ct:")?.split(':');
    Some((fields.next()?.parse().ok()?, fields.nth(1)?))
}

/// Returns the same for a job's name as for what the IDs of its tasks have of it.
fn job_name(job: &str) -> String {
    let letters = job.chars().take_while(|letter| *letter != ':');
    let letters = letters.filter(|letter| !letter.is_control() && !"/\\;".contains(*letter));
    letters.take(JOB_NAME_CHARS).collect()
}

/// Returns the folder with the logs of a service's tasks.
pub fn service_logs(owner: &str, service: &str) -> String {
    folder(Kind::Logs, &[owner, &task_id_prefix(service)])
}

/// Returns the folder with the logs of a task or an executor. Below it come the framework's ID and the
/// container's.
pub fn task_logs(owner: &str, task: &str) -> String {
    let job = || parse_job_task(task).map(|(_, job)| job_name(job));
    let workload = service_prefix(task).map(str::to_owned).or_else(job);
    let workload = workload.as_deref().unwrap_or("other");
    folder(Kind::Logs, &[owner, workload, task])
}

/// Returns the name of the segment of a log that starts at a cursor. Names sort as cursors do.
pub fn segment_name([stdout, stderr]: Cursor) -> String {
    format!("{stdout:016}-{stderr:016}.tar")
}

/// Returns where the segment with this key starts.
pub fn segment_start(key: &str) -> Option<Cursor> {
    let (stem, _) = key.rsplit('/').next()?.split_once('.')?;
    let (stdout, stderr) = stem.split_once('-')?;
    Some([stdout.parse().ok()?, stderr.parse().ok()?])
}

/// Returns the folder with a job's results. It has one for each run, named by its timestamp.
pub fn job_results(owner: &str, job: &str) -> String {
    folder(Kind::Results, &[owner, &job_name(job)])
}

/// Returns the folder with the files that were uploaded under a name. No job's folder has a colon.
pub fn upload(owner: &str, name: &str) -> String {
    folder(Kind::Results, &[owner, &format!("{UPLOAD_PREFIX}{name}")])
}

/// Returns the folder with the backups of a service's volumes.
pub fn volume_backups(owner: &str, service: &str) -> String {
    folder(Kind::Volumes, &[owner, &task_id_prefix(service)])
}

/// Returns the key at which an agent may write `name` in a folder of logs or results. The agent's ID
/// becomes a part of it, so none can replace what another has written.
pub fn agent_object(agent: &str, folder: &str, name: &str) -> Option<String> {
    let is_name = |name: &str| {
        (1..=MAX_NAME_BYTES + 20).contains(&name.len())
            && !name.starts_with('.')
            && name.bytes().all(|byte| is_plain(byte) || byte == b'=')
    };
    let names: Vec<&str> = folder.split('/').collect();
    let is_allowed = [Kind::Logs.name(), Kind::Results.name()].contains(&names[0])
        && (2..=MAX_FOLDER_DEPTH).contains(&names.len())
        && names.into_iter().chain([name]).all(is_name);
    let (stem, extension) = name.split_once('.').filter(|_| is_allowed)?;
    Some(format!("{folder}/{stem}.{}.{extension}", escape(agent)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_becomes_one_name() {
        for text in ["web.1", "..", "a/b c", "=41", "größe#1", "ct:1:0:job:"] {
            let name = escape(text);
            assert_eq!(unescape(&name).as_deref(), Some(text));
            assert!(agent_object("A", &format!("logs/{name}"), "a.b").is_some());
        }
        let [one, other] = ["1", "2"].map(|end| escape(&("ü".repeat(120) + end)));
        assert!(one != other && one.len() < 255 && unescape(&one).is_none());
        assert!(agent_object("A", &format!("logs/{one}/{}", escape("")), "a.b").is_some());
    }

    #[test]
    fn keys_stay_as_they_are_stored() {
        let folder = task_logs("tepui-team-lab", "ct:17:0:lab.fit:3") + "/F/C";
        let key = agent_object("A-S1", &folder, &segment_name([5, 0])).unwrap();
        let name = "0000000000000005-0000000000000000.A-S1.tar";
        assert_eq!(
            key,
            format!("logs/tepui-team-lab/lab.fit/ct:17:0:lab.fit:3/F/C/{name}")
        );
        assert_eq!(segment_start(&key), Some([5, 0]));
        assert_eq!(owner_of(&key).as_deref(), Some("tepui-team-lab"));
        assert_eq!(owner_of("masters/1.backup"), None);
        assert_eq!(
            masters_backup_time("masters/19700102T000001Z.backup"),
            Some(86_401)
        );
        assert_eq!(job_results("root", "a b"), "results/root/a=20b");
        assert_eq!(volume_backups("root", "/shop/db"), "volumes/root/shop_db");
    }

    #[test]
    fn an_agent_writes_no_backup_and_nothing_outside() {
        for (folder, name) in [
            ("masters/x", "a.backup"),
            ("volumes/root/db", "a.json"),
            ("logs/../masters", "a.backup"),
            ("logs//x", "a.tar"),
            ("logs", "a.tar"),
            ("logs/root", "../a.tar"),
            ("logs/root", "a"),
        ] {
            assert_eq!(agent_object("A", folder, name), None, "{folder} {name}");
        }
    }
}
