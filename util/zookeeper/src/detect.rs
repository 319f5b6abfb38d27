//! Leader detection: as in Mesos, the leader is the child znode with the lowest sequence number.

use super::{
    ZNODE_PREFIX,
    reconnect::SessionConnector,
    session::{Error, ZkSession},
    url::ZkUrl,
};
use std::{net::IpAddr, time::Duration};
use tokio::{sync::watch, task::AbortHandle};

/// Interval between polls when no watch fires, and the delay after a rejected request.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before reconnecting after any other error.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);

/// Tracks the leader published in ZooKeeper. Stops when dropped.
#[derive(Debug)]
pub struct LeaderDetector {
    leader: watch::Receiver<Option<String>>,
    task: AbortHandle,
}

impl Drop for LeaderDetector {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl LeaderDetector {
    /// Starts watching the path in a background task.
    pub fn start(url: ZkUrl, session_timeout: Duration) -> LeaderDetector {
        let (sender, leader) = watch::channel(None);
        let task = tokio::spawn(watch_leader(url, session_timeout, sender));
        LeaderDetector {
            leader,
            task: task.abort_handle(),
        }
    }

    /// Returns the last known leader as `host:port`. The value is kept while ZooKeeper is
    /// unreachable.
    pub fn leader(&self) -> Option<String> {
        self.leader.borrow().clone()
    }

    /// Waits until the leader changes or disappears, and returns the new value.
    pub async fn changed(&mut self) -> Option<String> {
        if self.leader.changed().await.is_err() {
            // Not expected: the task runs until this detector is dropped.
            std::future::pending::<()>().await;
        }
        self.leader.borrow_and_update().clone()
    }
}

async fn watch_leader(
    url: ZkUrl,
    session_timeout: Duration,
    sender: watch::Sender<Option<String>>,
) {
    let path = url.path.clone();
    let mut connector = SessionConnector::new(url, session_timeout);
    loop {
        let mut session = connector.connect().await;
        let error = loop {
            match read_leader(&session, &path).await {
                Ok(leader) => {
                    sender.send_if_modified(|current| {
                        let changed = *current != leader;
                        if changed {
                            tracing::info!(leader, path, "ZooKeeper: detected a leader change");
                            *current = leader;
                        }
                        changed
                    });
                }
                Err(error) => break error,
            }
            let event = tokio::select! {
                event = session.wait_for_event() => event,
                () = tokio::time::sleep(POLL_INTERVAL) => Ok(()),
            };
            if let Err(error) = event {
                break error;
            }
        };
        tracing::warn!(%error, path, "ZooKeeper: leader detection failed; retrying");
        drop(session);
        tokio::time::sleep(match error {
            Error::Rejected(_) | Error::AuthFailed => POLL_INTERVAL,
            _ => RECONNECT_DELAY,
        })
        .await;
    }
}

async fn read_leader(session: &ZkSession, path: &str) -> Result<Option<String>, Error> {
    let Some(children) = session.get_children(path).await? else {
        // Set a watch that fires when the path is created.
        session.exists(path, true).await?;
        return Ok(None);
    };
    let Some(child) = lowest_sequence_child(&children) else {
        return Ok(None);
    };
    let data = session.get_data(&format!("{path}/{child}")).await?;
    let leader = data
        .as_ref()
        .and_then(|(data, _)| parse_master_address(data));
    if data.is_some() && leader.is_none() {
        tracing::warn!(
            child,
            "ZooKeeper: the znode does not contain valid MasterInfo JSON"
        );
    }
    Ok(leader)
}

fn lowest_sequence_child(children: &[String]) -> Option<&String> {
    let sequence = |it: &&String| it.strip_prefix(ZNODE_PREFIX)?.parse::<i64>().ok();
    let nodes = children.iter().filter(|it| sequence(it).is_some());
    nodes.min_by_key(sequence)
}

/// Extracts `host:port` from MasterInfo JSON.
fn parse_master_address(data: &[u8]) -> Option<String> {
    let info: serde_json::Value = serde_json::from_slice(data).ok()?;
    let (address, outer) = (&info["address"], &info);
    let port = address["port"].as_u64().or(outer["port"].as_u64())?;
    let port = u16::try_from(port).ok()?;
    let host = address["ip"].as_str().or(outer["hostname"].as_str())?;
    Some(match host.parse::<IpAddr>() {
        Ok(IpAddr::V6(_)) => format!("[{host}]:{port}"),
        _ => format!("{host}:{port}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_sequence_number_is_leader() {
        let children =
            |names: &[&str]| -> Vec<String> { names.iter().map(|it| (*it).to_owned()).collect() };
        let mixed = children(&[
            "json.info_0000000010",
            "log_replicas",
            "json.info_0000000009",
            "info_0000000001",
            "json.info_x",
        ]);
        assert_eq!(
            lowest_sequence_child(&mixed).unwrap(),
            "json.info_0000000009"
        );
        assert_eq!(lowest_sequence_child(&children(&["log_replicas"])), None);
    }

    #[test]
    fn parses_master_addresses() {
        let parse = |text: &str| parse_master_address(text.as_bytes());
        let mesos = r#"{"address":{"hostname":"h","ip":"10.0.0.1","port":5050},"port":5050}"#;
        assert_eq!(parse(mesos).as_deref(), Some("10.0.0.1:5050"));
        assert_eq!(
            parse(r#"{"hostname":"h","port":7}"#).as_deref(),
            Some("h:7")
        );
        let ipv6 = r#"{"address":{"ip":"::1","port":7}}"#;
        assert_eq!(parse(ipv6).as_deref(), Some("[::1]:7"));
        for bad in ["", "{}", r#"{"port":70000,"hostname":"h"}"#, "nonsense"] {
            assert_eq!(parse(bad), None);
        }
    }
}
