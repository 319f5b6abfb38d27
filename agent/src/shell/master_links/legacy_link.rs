//! Translates for masters of link version 0, which have no messages for the agent's reports, the
//! directory and the networks. The rest of the agent sees only today's messages.

use serde_json::json;
use tepui_network::Update;
use tepui_protocol::{
    legacy,
    link::{
        AgentMessage, Conditions, ExecutorMessage, Fetch, MasterMessage, agent_message,
        master_message,
    },
    volumes::VolumeEvent,
};
use tepui_service::auth::teams::{AgentCopy, Directory};
use tonic::metadata::MetadataMap;

/// Tells such a master which directory the agent has. A link is opened before its version is known.
pub(super) fn add_directory_version(metadata: &mut MetadataMap, version: u64) {
    if version > 0 {
        metadata.insert(legacy::DIRECTORY_VERSION_METADATA, version.into());
    }
}

/// Rewrites a report as an executor message to an ID that no framework can have.
pub(super) fn downgrade(message: AgentMessage) -> AgentMessage {
    use agent_message::Kind;
    let (address, executor_id, data) = match message.kind {
        Some(Kind::Conditions(report)) => {
            let names = condition_names(&report);
            (legacy::CONDITIONS_ADDRESS, report.agent_id, names)
        }
        Some(Kind::NetworkReport(report)) => {
            let json = json!(tepui_network::read_report(report));
            (
                legacy::NETWORK_REPORT_ADDRESS,
                String::new(),
                json.to_string(),
            )
        }
        Some(Kind::VolumeReport(report)) => (
            legacy::VOLUME_REPORT_ADDRESS,
            String::new(),
            json!(report).to_string(),
        ),
        Some(Kind::VolumeEvent(event)) => {
            let json = json!(VolumeEvent::from_message(&event));
            (
                legacy::VOLUME_EVENT_ADDRESS,
                String::new(),
                json.to_string(),
            )
        }
        kind => return AgentMessage { kind },
    };
    let carrier = ExecutorMessage {
        framework_id: address.to_owned(),
        executor_id,
        data: data.into(),
    };
    AgentMessage {
        kind: Some(Kind::ExecutorMessage(carrier)),
    }
}

fn condition_names(report: &Conditions) -> String {
    let names = [
        report.disk_pressure.then_some(legacy::DISK_PRESSURE),
        report.engine_down.then_some(legacy::ENGINE_DOWN),
    ];
    let names: Vec<&str> = names.into_iter().flatten().collect();
    names.join(" ")
}

/// Rewrites a message from the master. One that cannot be read becomes an empty message.
pub(super) fn upgrade(message: &mut MasterMessage) {
    use master_message::Kind;
    match &mut message.kind {
        Some(Kind::Fetch(fetch)) if fetch.path == legacy::DIRECTORY_PATH => {
            message.kind = Some(Kind::DirectoryUpdate(read_directory(fetch).full_update()));
        }
        Some(Kind::Fetch(fetch)) if fetch.path == legacy::NETWORKS_PATH => {
            let update = serde_json::from_str::<Update>(carried(fetch));
            let update = update.inspect_err(|error| {
                tracing::error!(%error, "cannot read the masters' virtual networks");
            });
            message.kind = update
                .ok()
                .map(|update| Kind::NetworkUpdate(update.to_message()));
        }
        Some(Kind::Fetch(fetch)) => {
            if let Some(path) = fetch.path.strip_prefix(legacy::POST_PREFIX) {
                (fetch.path, fetch.is_post) = (path.to_owned(), true);
            }
        }
        Some(Kind::Shutdown(shutdown)) => {
            shutdown.is_gone = shutdown.message.contains(legacy::GONE_WORDS)
        }
        Some(Kind::Refused(refused)) => {
            refused.is_gone = refused.message.contains(legacy::GONE_WORDS)
        }
        _ => {}
    }
}

fn carried(fetch: &Fetch) -> &str {
    fetch.headers.first().map_or("", |header| &header.value)
}

fn read_directory(fetch: &Fetch) -> AgentCopy {
    let directory = serde_json::from_str(carried(fetch)).unwrap_or_else(|error| {
        tracing::error!(%error, "cannot read the masters' teams and tokens, so no client is admitted");
        Directory::locked()
    });
    AgentCopy {
        directory,
        hash: AgentCopy::UNKNOWN_HASH,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use master_message::Kind;
    use tepui_protocol::link::{Header, Shutdown};

    fn upgraded(kind: Kind) -> Option<Kind> {
        let mut message = MasterMessage {
            fence: None,
            kind: Some(kind),
        };
        upgrade(&mut message);
        message.kind
    }

    fn fetch(path: &str, value: &str) -> Kind {
        let header = Header {
            name: "x".to_owned(),
            value: value.to_owned(),
        };
        Kind::Fetch(Fetch {
            path: path.to_owned(),
            headers: vec![header],
            ..Fetch::default()
        })
    }

    #[test]
    fn what_an_older_master_means_becomes_a_message() {
        for (json, teams) in [(r#"{"enforced":true,"teams":{"shop":{}}}"#, 1), ("{", 0)] {
            let Some(Kind::DirectoryUpdate(update)) = upgraded(fetch("/tepui/v1/teams/copy", json))
            else {
                panic!("expected a directory");
            };
            let directory = AgentCopy::default().updated(update).unwrap().directory;
            assert_eq!((directory.enforced, directory.teams.len()), (true, teams));
        }
        let post = upgraded(fetch("POST /api/v1", ""));
        assert!(matches!(post, Some(Kind::Fetch(post)) if post.is_post && post.path == "/api/v1"));
        let message = "Agent was marked gone by an operator".to_owned();
        let shutdown = upgraded(Kind::Shutdown(Shutdown {
            message,
            is_gone: false,
        }));
        assert!(matches!(shutdown, Some(Kind::Shutdown(shutdown)) if shutdown.is_gone));
    }
}
