//! Recovery of an agent that registered with a misread flag file.
//!
//! Releases up to 343276d took byte order marks, comments and line breaks in a file as part of a
//! name or value. The same file now gives other values, which is not a reconfiguration.

use crate::model::wire;

/// Returns whether registered text contains something that belongs to the file around a value.
fn is_misread(text: &str) -> bool {
    text.contains(['\u{feff}', '\n', '\r'])
        || text
            .split_whitespace()
            .any(|it| it.chars().all(|it| it == '#'))
}

fn is_misread_name(name: &str) -> bool {
    is_misread(name) || name.starts_with('#')
}

/// Makes `configured` compatible with a `registered` description that was misread, and returns the
/// flags whose configured value is not used.
///
/// Attributes are corrected in `registered`, so that the configured ones take effect. Resources and
/// the host name stay as registered, because running tasks depend on them.
pub(crate) fn reconcile(
    registered: &mut wire::AgentInfo,
    configured: &mut wire::AgentInfo,
) -> Vec<&'static str> {
    let is_misread_attribute = |it: &wire::Attribute| {
        is_misread_name(&it.name) || it.text.as_ref().is_some_and(|it| is_misread(&it.value))
    };
    if registered.attributes.iter().any(is_misread_attribute) {
        registered.attributes.clone_from(&configured.attributes);
    }
    let mut kept = Vec::new();
    if registered
        .resources
        .iter()
        .any(|it| is_misread_name(&it.name))
    {
        configured.resources.clone_from(&registered.resources);
        kept.push("resources");
    }
    let hostname = &registered.hostname;
    if (is_misread(hostname) || hostname != hostname.trim()) && *hostname != configured.hostname {
        configured.hostname.clone_from(hostname);
        kept.push("hostname");
    }
    kept
}

#[cfg(test)]
mod tests {
    use crate::{
        AgentOptions, Machine,
        model::{
            Resources,
            attribute::Attributes,
            time::{Instant, WallTime},
            wire,
        },
    };
    use prost::Message as _;
    use tepui_protocol::link;

    fn info(attributes: &str, resources: &str) -> wire::AgentInfo {
        wire::AgentInfo {
            hostname: "host".into(),
            attributes: Attributes::parse(attributes).unwrap().to_wire(),
            resources: Resources::parse(resources, "*").unwrap().to_wire(),
            ..Default::default()
        }
    }

    fn restart(registered: &wire::AgentInfo, info: &wire::AgentInfo) -> Result<Machine, String> {
        let identity = link::Identity {
            agent_id: "S0".into(),
            info_payload: registered.encode_to_vec().into(),
        };
        let kind = Some(link::record::Kind::Identity(identity));
        let options = AgentOptions {
            info: info.clone(),
            address: "127.0.0.1:5051".into(),
            version: String::new(),
            capabilities: Vec::new(),
            boot_id: "boot".into(),
            pid: 1,
            timeouts: Default::default(),
            detected_resources: Vec::new(),
            detected_attributes: Vec::new(),
            reconfiguration_policy: Some(tepui_model::agent::ReconfigurationPolicy::Equal),
        };
        let records = vec![link::Record { kind }];
        Machine::recover(records, options, Instant(0), WallTime(0.0), 1).map(|it| it.0)
    }

    #[test]
    fn misread_attributes_are_corrected_and_the_agent_keeps_its_identity() {
        let configured = info("rack:r1;zone:w", "cpus:2");
        for file in [
            "\u{feff}rack:r1;zone:w",
            "rack:r1\nzone:w",
            "rack:r1;zone:w # ours",
        ] {
            let machine = restart(&info(file, "cpus:2"), &configured).unwrap();
            assert_eq!(machine.state.identity.agent_id, "S0");
            assert_eq!(machine.options.info, configured);
            assert!(machine.misread_flags().is_empty());
        }
        assert!(restart(&info("rack:r2;zone:w", "cpus:2"), &configured).is_err());
    }

    #[test]
    fn misread_resources_stay_as_registered() {
        for file in ["\u{feff}cpus:2;cpus:64", "# limits\ncpus:2;cpus:64"] {
            let registered = info("", file);
            let machine = restart(&registered, &info("", "cpus:2")).unwrap();
            assert_eq!(machine.state.identity.agent_id, "S0");
            assert_eq!(machine.options.info, registered);
            assert_eq!(machine.misread_flags(), ["resources"]);
        }
    }
}
