//! Checks that parsing, validation and conversion never panic on malformed client input.

use bytes::Bytes;
use proptest::{collection::vec, prelude::*, sample::Index};
use prost::Message;
use std::sync::LazyLock;
use tepui_model::{
    AgentId, FrameworkId, Resources, Role,
    agent::{AgentCapabilities, AgentInfo},
    call::Call,
    operation::{OfferOperation, OperationKind},
    validation::{self, OperationContext, TaskContext},
    wire,
};
use wire::{offer::operation as op, scheduler::call::Type};

/// Returns resources that cover every value type, reservations and a shared persistent volume.
fn resources() -> Vec<wire::Resource> {
    let mut resources = Resources::parse("cpus:1;mem(a):2;ports:[1-5,7-9];s:{x,y}", "*")
        .unwrap()
        .to_wire();
    let mut volume = resources[1].clone();
    volume.name = "disk".into();
    volume.disk = Some(Box::new(wire::resource::DiskInfo {
        persistence: Some(wire::resource::disk_info::Persistence {
            id: "v".into(),
            principal: Some("p".into()),
        }),
        volume: Some(wire::Volume {
            container_path: "d".into(),
            ..Default::default()
        }),
        source: Some(wire::resource::disk_info::Source::default()),
    }));
    volume.shared = Some(wire::resource::SharedInfo {});
    resources.push(volume);
    resources
}

fn task() -> wire::TaskInfo {
    wire::TaskInfo {
        name: "t".into(),
        task_id: wire::TaskId { value: "t".into() },
        agent_id: wire::AgentId { value: "a".into() },
        resources: resources(),
        executor: Some(executor()),
        command: Some(wire::CommandInfo {
            environment: Some(wire::Environment {
                variables: vec![wire::environment::Variable::default()],
            }),
            ..Default::default()
        }),
        container: Some(wire::ContainerInfo {
            volumes: vec![wire::Volume::default()],
            docker: Some(Default::default()),
            linux_info: Some(Default::default()),
            ..Default::default()
        }),
        health_check: Some(wire::HealthCheck {
            http: Some(Default::default()),
            ..Default::default()
        }),
        check: Some(wire::CheckInfo::default()),
        kill_policy: Some(wire::KillPolicy {
            grace_period: Some(wire::DurationInfo { nanoseconds: 1 }),
        }),
        limits: [("cpus".to_owned(), wire::value::Scalar { value: 2.0 })].into(),
        ..Default::default()
    }
}

fn executor() -> wire::ExecutorInfo {
    wire::ExecutorInfo {
        executor_id: wire::ExecutorId { value: "e".into() },
        framework_id: Some(wire::FrameworkId { value: "f".into() }),
        resources: resources(),
        ..Default::default()
    }
}

/// Encoded seed calls: an ACCEPT with one operation of each type, and a SUBSCRIBE with roles, offer
/// filters and constraints.
static BODIES: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| {
    let resource = || resources().remove(4);
    let kinds = (0..15).filter_map(|it| op::Type::try_from(it).ok());
    let operations = kinds.map(|kind| wire::offer::Operation {
        r#type: Some(kind.into()),
        id: Some(wire::OperationId { value: "o".into() }),
        launch: Some(op::Launch {
            task_infos: vec![task()],
        }),
        launch_group: Some(op::LaunchGroup {
            executor: executor(),
            task_group: wire::TaskGroupInfo {
                tasks: vec![task()],
            },
        }),
        reserve: Some(op::Reserve {
            source: Vec::new(),
            resources: resources(),
        }),
        unreserve: Some(op::Unreserve {
            resources: resources(),
        }),
        create: Some(op::Create {
            volumes: vec![resource()],
        }),
        destroy: Some(op::Destroy {
            volumes: vec![resource()],
        }),
        grow_volume: Some(op::GrowVolume {
            volume: resource(),
            addition: resource(),
        }),
        shrink_volume: Some(op::ShrinkVolume {
            volume: resource(),
            subtract: wire::value::Scalar { value: 1.0 },
        }),
        create_disk: Some(op::CreateDisk {
            source: resource(),
            ..Default::default()
        }),
        destroy_disk: Some(op::DestroyDisk { source: resource() }),
    });
    let framework_id = Some(wire::FrameworkId { value: "f".into() });
    let accept = wire::scheduler::Call {
        framework_id: framework_id.clone(),
        r#type: Some(Type::Accept.into()),
        accept: Some(wire::scheduler::call::Accept {
            operations: operations.collect(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let subscribe = wire::scheduler::Call {
        framework_id: framework_id.clone(),
        r#type: Some(Type::Subscribe.into()),
        subscribe: Some(wire::scheduler::call::Subscribe {
            framework_info: wire::FrameworkInfo {
                id: framework_id,
                failover_timeout: Some(1.0),
                roles: vec!["a".into()],
                offer_filters: [("a".to_owned(), wire::OfferFilters::default())].into(),
                ..Default::default()
            },
            offer_constraints: Some(wire::scheduler::OfferConstraints {
                role_constraints: [("a".to_owned(), Default::default())].into(),
            }),
            ..Default::default()
        }),
        ..Default::default()
    };
    [accept.encode_to_vec(), subscribe.encode_to_vec()]
});

/// Runs the master's stateless processing of a call. Returns the number of operations parsed.
fn handle_call(body: Bytes) -> usize {
    let Ok(call) = wire::scheduler::Call::decode(body.clone()) else {
        return 0;
    };
    let Ok((_, call)) = Call::from_wire(call, Some(body)) else {
        return 0;
    };
    match call {
        Call::Subscribe(subscribe) => {
            let info = &subscribe.framework_info;
            let _ = info.validate();
            let _ = info.validate_suppressed(&subscribe.suppressed_roles);
            if let Some(constraints) = &subscribe.offer_constraints {
                let _ = info.validate_constraints(constraints);
            }
            let _ = info.with_id(&"m-0000".into()).with_principal(&"p".into());
            0
        }
        Call::Accept { mut operations, .. } => {
            operations.iter_mut().for_each(validate_operation);
            operations.len()
        }
        _ => 0,
    }
}

fn validate_operation(operation: &mut OfferOperation) {
    let (framework_id, agent_id) = (FrameworkId::from("f"), AgentId::from("a"));
    let context = TaskContext {
        framework_id: &framework_id,
        agent_id: &agent_id,
        agent_capabilities: AgentCapabilities::all(),
    };
    let parse_error = operation.parse_error();
    operation.inject_allocation(&Role::from("a"));
    for task in operation.tasks() {
        let _ = validation::task_id(task);
        let _ = validation::task(task, &context);
        let _ = validation::launch(task, &context);
        let _ = task.resources_with_executor().to_string();
    }
    if let OperationKind::LaunchGroup { executor, tasks } = &operation.kind {
        let _ = validation::group(executor, tasks, &context);
    }
    let total = operation.consumed().unwrap_or_default();
    let context = OperationContext {
        principal: None,
        roles: None,
        allocation_role: None,
        shared_resources: true,
        agent_capabilities: AgentCapabilities::all(),
        agent_total: &total.unallocate(),
    };
    let _ = validation::operation_id(operation, context.agent_capabilities);
    let _ = validation::operation(operation, &context);
    if let Ok(conversion) = operation.conversion() {
        let mut pool = conversion.consumed.clone();
        assert_eq!(pool.apply(&conversion), Ok(()));
    }
    // An operation that parses must still parse after it is converted back to protobuf.
    if parse_error.is_none() && !matches!(operation.kind, OperationKind::Invalid { .. }) {
        let round_tripped = OfferOperation::from_wire(operation.to_wire(), None);
        assert_eq!(round_tripped.parse_error(), None);
    }
}

#[test]
fn unmodified_calls_parse_completely() {
    assert_eq!(handle_call(BODIES[0].clone().into()), 11);
    assert_eq!(handle_call(BODIES[1].clone().into()), 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    #[test]
    fn mutated_calls_do_not_panic(
        body_index in 0..2usize,
        mutations in vec((any::<Index>(), any::<u8>()), 1..6),
    ) {
        let mut body = BODIES[body_index].clone();
        for (position, byte) in mutations {
            let position = position.index(body.len());
            body[position] = byte;
        }
        handle_call(body.into());
    }

    #[test]
    fn arbitrary_payloads_do_not_panic(bytes in vec(any::<u8>(), 0..64)) {
        let bytes = Bytes::from(bytes);
        let _ = AgentInfo::from_payload(bytes.clone()).validate();
        let _ = tepui_model::framework::FrameworkInfo::from_payload(bytes.clone()).validate();
        let _ = tepui_model::task::TaskInfo::from_payload(bytes.clone());
        let _ = tepui_model::executor::ExecutorInfo::from_payload(bytes);
    }
}
