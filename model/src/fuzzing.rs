//! Fuzz harnesses shared by the fuzz targets and the corpus test. Not part of the public API.

use crate::{
    AgentId, FrameworkId, Resources, Role,
    agent::AgentCapabilities,
    attribute::Attributes,
    call::Call,
    role,
    validation::{self, TaskContext},
    wire,
};
use bytes::Bytes;
pub use tepui_proto::fuzzing::replay;

/// Parses the input as resources, attributes and a role in the text format of flags and files.
/// Accepted resources must round-trip through protobuf and contain themselves.
pub fn text(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = Attributes::parse(&text);
    let _ = role::validate(&text);
    let Ok(resources) = Resources::parse(&text, "*") else {
        return;
    };
    let round_tripped = Resources::from_wire(&resources.to_wire())
        .expect("parsed resources round-trip through protobuf");
    assert!(
        resources.is_equivalent(&round_tripped),
        "{resources} and {round_tripped}"
    );
    assert!(resources.contains(&round_tripped));
    assert!(resources.difference(&round_tripped).is_empty());
}

/// Decodes the input as a protobuf scheduler call, as the master does, and runs stateless
/// validation.
pub fn calls(data: &[u8]) {
    let raw = Bytes::copy_from_slice(data);
    let Ok(call) = tepui_proto::wire::decode::<wire::scheduler::Call>(raw.clone()) else {
        return;
    };
    let Ok((_, call)) = Call::from_wire(call, Some(raw)) else {
        return;
    };
    match call {
        Call::Subscribe(subscribe) => {
            let info = &subscribe.framework_info;
            let _ = info.validate();
            let _ = info.validate_suppressed(&subscribe.suppressed_roles);
            if let Some(constraints) = &subscribe.offer_constraints {
                let _ = info.validate_constraints(constraints);
            }
        }
        Call::Accept { operations, .. } => {
            let context = TaskContext {
                framework_id: &FrameworkId::from("f"),
                agent_id: &AgentId::from("a"),
                agent_capabilities: AgentCapabilities::default(),
            };
            for mut operation in operations {
                let _ = (operation.parse_error(), operation.to_wire());
                operation.inject_allocation(&Role::from("r"));
                let _ = operation.conversion();
                for task in operation.tasks() {
                    let _ = validation::task(task, &context);
                    let _ = validation::launch(task, &context);
                }
            }
        }
        _ => {}
    }
}
