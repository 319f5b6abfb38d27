//! Translates for agents of link version 0, which have no messages for their reports, the directory
//! and the networks. The rest of the master sees only today's messages.

use serde_json::json;
use tepui_network::Update;
use tepui_protocol::{
    legacy,
    link::{self, AgentMessage, ExecutorMessage, MasterMessage, agent_message, master_message},
    volumes::VolumeEvent,
};
use tepui_service::auth::teams::{AgentCopy, Directory};
use tonic::metadata::MetadataMap;

/// Longer JSON is not parsed.
const MAX_REPORT_BYTES: usize = 4 << 20;

/// Returns what stands for the hash of the directory that an agent has when it opens a link.
pub(super) fn directory_hash(metadata: &MetadataMap) -> u64 {
    if metadata.contains_key(legacy::DIRECTORY_VERSION_METADATA) {
        AgentCopy::UNKNOWN_HASH
    } else {
        0
    }
}

/// Replaces an executor message that carries a report. One that is invalid becomes an empty message.
pub(super) fn upgrade(message: &mut AgentMessage) {
    use agent_message::Kind;
    let Some(Kind::ExecutorMessage(carrier)) = &message.kind else {
        return;
    };
    let data = &carrier.data[..];
    let json = if data.len() <= MAX_REPORT_BYTES {
        data
    } else {
        &[]
    };
    message.kind = match carrier.framework_id.as_str() {
        legacy::CONDITIONS_ADDRESS => Some(Kind::Conditions(read_conditions(carrier))),
        legacy::NETWORK_REPORT_ADDRESS => {
            let report = serde_json::from_slice(json).ok();
            report
                .map(tepui_network::report_message)
                .map(Kind::NetworkReport)
        }
        legacy::VOLUME_REPORT_ADDRESS => serde_json::from_slice(json).ok().map(Kind::VolumeReport),
        legacy::VOLUME_EVENT_ADDRESS => {
            let event = serde_json::from_slice::<VolumeEvent>(json).ok();
            event.map(|event| Kind::VolumeEvent(event.to_message().into()))
        }
        _ => return,
    };
}

/// No agent of that version runs Docker's images without the engine, so it names no runtimes.
fn read_conditions(carrier: &ExecutorMessage) -> link::Conditions {
    let has = |name: &str| {
        carrier
            .data
            .split(|byte| *byte == b' ')
            .any(|word| word == name.as_bytes())
    };
    link::Conditions {
        agent_id: carrier.executor_id.clone(),
        disk_pressure: has(legacy::DISK_PRESSURE),
        engine_down: has(legacy::ENGINE_DOWN),
        faulty_gpus: 0,
        image_runtimes: String::new(),
    }
}

/// Rewrites a message to the agent.
pub(super) fn downgrade(message: &mut MasterMessage) {
    use master_message::Kind;
    match &mut message.kind {
        Some(Kind::Fetch(fetch)) if fetch.is_post => fetch.path.insert_str(0, legacy::POST_PREFIX),
        Some(Kind::NetworkUpdate(update)) => {
            // An older agent would ignore the port, and report a network that reaches no peer as ready.
            update.networks.retain(|_, network| network.port.is_none());
            let json = json!(Update::from_message(update)).to_string();
            message.kind = Some(carry(legacy::NETWORKS_PATH, "update", json));
        }
        _ => {}
    }
}

/// Returns the message with an agent's whole copy of the directory.
pub(super) fn directory_message(copy: &Directory) -> master_message::Kind {
    carry(legacy::DIRECTORY_PATH, "directory", json!(copy).to_string())
}

fn carry(path: &str, name: &str, value: String) -> master_message::Kind {
    master_message::Kind::Fetch(link::Fetch {
        path: path.to_owned(),
        headers: vec![link::Header {
            name: name.to_owned(),
            value,
        }],
        ..link::Fetch::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_message::Kind;

    fn upgraded(framework_id: &str, data: &'static str) -> Option<Kind> {
        let carrier = ExecutorMessage {
            framework_id: framework_id.to_owned(),
            executor_id: "S1".to_owned(),
            data: data.into(),
        };
        let mut message = AgentMessage {
            kind: Some(Kind::ExecutorMessage(carrier)),
        };
        upgrade(&mut message);
        message.kind
    }

    #[test]
    fn an_older_agent_is_not_told_of_a_network_with_its_own_port() {
        let networks = json!({"networks": {
            "usual": {"id": 1, "subnet": "10.64.0.0/16", "host_prefix": 24},
            "moved": {"id": 2, "subnet": "10.65.0.0/16", "host_prefix": 24, "port": 8472},
        }});
        let update = Update::Full(serde_json::from_value(networks).unwrap());
        let mut message = MasterMessage {
            fence: None,
            kind: Some(master_message::Kind::NetworkUpdate(update.to_message())),
        };
        downgrade(&mut message);
        let Some(master_message::Kind::Fetch(carrier)) = message.kind else {
            panic!("expected a fetch");
        };
        let json = &carrier.headers[0].value;
        assert!(json.contains("usual") && !json.contains("moved"), "{json}");
    }

    #[test]
    fn the_reports_of_an_older_agent_become_messages() {
        let conditions = link::Conditions {
            agent_id: "S1".to_owned(),
            engine_down: true,
            ..link::Conditions::default()
        };
        assert_eq!(
            upgraded("", "later engine_down"),
            Some(Kind::Conditions(conditions))
        );
        let Some(Kind::NetworkReport(report)) =
            upgraded("tepui/networks", r#"{"a":null,"b":"no ip"}"#)
        else {
            panic!("expected a report on networks");
        };
        assert_eq!(report.networks[1].problem(), "no ip");
        let event = r#"{"volume":{"id":"v","role":"r","principal":null,"framework_id":null,"instance":null,
            "container_path":"data","root":null,"size_mb":1.0},"change":{"released":60}}"#;
        let Some(Kind::VolumeEvent(event)) = upgraded("tepui/volume-event", event) else {
            panic!("expected the event of a volume");
        };
        assert_eq!(
            (&*event.volume.id, event.retention_seconds),
            ("v", Some(60))
        );
        assert_eq!(upgraded("tepui/volumes", "{"), None);
        assert!(matches!(
            upgraded("F", "hello"),
            Some(Kind::ExecutorMessage(_))
        ));
    }
}
