//! Finds OOM kills in the kernel's log. The engine misses those that happen before it has subscribed
//! to a new container's cgroup, or whose event arrives after the exit.

use std::{
    fs::File,
    io::{ErrorKind, Read},
    os::unix::fs::OpenOptionsExt,
};

/// Size of the longest record that the kernel returns.
const MAX_RECORD_BYTES: usize = 8192;

/// Returns whether the kernel has logged an OOM kill in the container with the engine's ID `id`.
/// Returns false if the agent may not read the log.
pub(super) async fn has_oom_kill(id: String) -> bool {
    let search = move || {
        let mut options = File::options();
        options.read(true).custom_flags(libc::O_NONBLOCK);
        let log = options.open("/dev/kmsg");
        log.is_ok_and(|log| search_records(log, &id))
    };
    tokio::task::spawn_blocking(search).await.unwrap_or(false)
}

/// Each read of `log` returns one record.
fn search_records(mut log: impl Read, id: &str) -> bool {
    let mut record = [0; MAX_RECORD_BYTES];
    loop {
        match log.read(&mut record) {
            // The next record was overwritten, and reading goes on with the oldest one.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
            Ok(0) | Err(_) => return false,
            Ok(length) => {
                let record = String::from_utf8_lossy(&record[..length]);
                if victim_cgroup(&record).is_some_and(|it| it.contains(id)) {
                    return true;
                }
            }
        }
    }
}

fn victim_cgroup(record: &str) -> Option<&str> {
    let (_, message) = record.split_once(';')?;
    let mut fields = message.strip_prefix("oom-kill:")?.split(',');
    fields.find_map(|it| it.strip_prefix("task_memcg="))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_victims_container_is_found() {
        let other = b"6,1,5,-;docker0: port 1(c0ffee) entered disabled state\n";
        let kill = b"6,2,9,-;oom-kill:constraint=CONSTRAINT_NONE,nodemask=(null),cpuset=c0ffee,\
            global_oom,task_memcg=/tepui.slice/docker-93725920.scope,task=tail,pid=9,uid=0\n";
        assert!(search_records(other.chain(&kill[..]), "93725920"));
        assert!(!search_records(other.chain(&kill[..]), "c0ffee"));
    }
}
