//! Checks the translations against a recording of Mesos 1.12 with pesos and libmesos executors.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::Value;
use std::collections::BTreeMap;
use tepui_libprocess::{
    Message,
    executor::{self, AgentRequest},
    scheduler::{self, SchedulerRequest},
};
use tepui_service::proto::mesos::{internal as v0, v1};

/// Returns the recorded messages between two kinds of actors, with the receiver's port if it is a
/// client.
fn recorded(from: &str, to: &str) -> Vec<(Option<u64>, Message)> {
    let root = env!("CARGO_MANIFEST_DIR");
    let path = format!("{root}/../../tests/golden/streams-libprocess-v0-wire.jsonl");
    let text = std::fs::read_to_string(path).unwrap();
    let messages = text.lines().filter_map(|line| {
        let record: Value = serde_json::from_str(line).unwrap();
        let path = record["line"].as_str()?.strip_prefix("POST /")?;
        let (actor, name) = path.split(' ').next()?.split_once('/')?;
        let body = match record["body_base64"].as_str() {
            Some(encoded) => BASE64_STANDARD.decode(encoded).unwrap(),
            None => record["body"].as_str()?.into(),
        };
        let message = Message {
            name: name.to_owned(),
            body: body.into(),
        };
        let is_match =
            record["libprocess_from"].as_str()?.starts_with(from) && actor.starts_with(to);
        is_match.then_some((record["to"].as_u64(), message))
    });
    messages.collect()
}

fn short_name(message: &Message) -> &str {
    message.name.rsplit('.').next().unwrap()
}

#[test]
fn scheduler_messages_become_calls() {
    let mut counts = BTreeMap::new();
    for (_, message) in recorded("scheduler", "master") {
        let (SchedulerRequest::Call(call) | SchedulerRequest::Subscribe { call, .. }) =
            scheduler::to_request(&message).unwrap()
        else {
            panic!("{}", message.name);
        };
        if let Some(accept) = &call.accept {
            let launch = accept.operations[0].launch.as_ref().unwrap();
            assert_eq!((accept.offer_ids.len(), launch.task_infos.len()), (1, 7));
        }
        assert_eq!(call.framework_id.is_none(), call.subscribe.is_some());
        *counts.entry(call.r#type().as_str_name()).or_insert(0) += 1;
    }
    let expected = [
        ("ACCEPT", 1),
        ("ACKNOWLEDGE", 19),
        ("KILL", 2),
        ("MESSAGE", 1),
        ("SUBSCRIBE", 1),
        ("TEARDOWN", 1),
    ];
    assert_eq!(counts, expected.into());
}

#[test]
fn executor_messages_become_valid_calls() {
    let mut counts = BTreeMap::new();
    for (_, message) in recorded("executor", "slave") {
        let AgentRequest::Call { call, .. } = executor::to_request(&message).unwrap() else {
            panic!("{}", message.name);
        };
        if let Some(update) = &call.update {
            assert_eq!(update.status.uuid().len(), 16);
            assert_eq!(update.status.source(), v1::task_status::Source::Executor);
        }
        *counts.entry(call.r#type().as_str_name()).or_insert(0) += 1;
    }
    let expected = [("MESSAGE", 1), ("SUBSCRIBE", 6), ("UPDATE", 19)];
    assert_eq!(counts, expected.into());
}

#[test]
fn scheduler_events_become_the_messages_of_mesos() {
    use v1::scheduler::{Event, event};
    let messages = recorded("master", "scheduler");
    let registered: v0::FrameworkRegisteredMessage = messages[0].1.decode().unwrap();
    let translator = scheduler::EventTranslator {
        framework_id: registered.framework_id.clone(),
        master_info: registered.master_info.clone(),
        is_reregistration: false,
        reveals_agent_pids: true,
    };
    assert_eq!(translator.registered(), Message::new(&registered));
    for (_, message) in &messages[1..] {
        let mut event = Event::default();
        let expected = if short_name(message) == "ResourceOffersMessage" {
            let it: v0::ResourceOffersMessage = message.decode().unwrap();
            event.set_type(event::Type::Offers);
            let offers = it.offers.clone();
            event.offers = Some(event::Offers { offers });
            Message::new(&it)
        } else {
            let mut it: v0::StatusUpdateMessage = message.decode().unwrap();
            let status = &mut it.update.status;
            // As Mesos does for a v1 scheduler.
            status.uuid.clone_from(&it.update.uuid);
            status.executor_id.clone_from(&it.update.executor_id);
            it.update.timestamp = status.timestamp();
            it.pid.clone_from(&registered.master_info.pid);
            event.set_type(event::Type::Update);
            let status = status.clone();
            event.update = Some(event::Update { status });
            Message::new(&it)
        };
        assert_eq!(translator.translate(event), Some(expected));
    }
}

#[test]
fn executor_events_become_the_messages_of_mesos() {
    use v1::executor::{Event, event, event::Type};
    let mut translators = BTreeMap::new();
    for (port, message) in recorded("slave", "executor") {
        let mut event = Event::default();
        let (kind, expected) = match short_name(&message) {
            "ExecutorRegisteredMessage" => {
                let it: v0::ExecutorRegisteredMessage = message.decode().unwrap();
                event.subscribed = Some(event::Subscribed {
                    executor_info: it.executor_info.clone(),
                    framework_info: it.framework_info.clone(),
                    agent_info: it.slave_info.clone(),
                    container_id: None,
                });
                (Type::Subscribed, Message::new(&it))
            }
            "RunTaskMessage" => {
                let mut it: v0::RunTaskMessage = message.decode().unwrap();
                let task = it.task.clone();
                event.launch = Some(event::Launch { task });
                (it.framework_id, it.pid) = (it.framework.id.clone(), Some(String::new()));
                (Type::Launch, Message::new(&it))
            }
            "StatusUpdateAcknowledgementMessage" => {
                let it: v0::StatusUpdateAcknowledgementMessage = message.decode().unwrap();
                let (task_id, uuid) = (it.task_id, it.uuid);
                event.acknowledged = Some(event::Acknowledged { task_id, uuid });
                (Type::Acknowledged, message)
            }
            "KillTaskMessage" => {
                let it: v0::KillTaskMessage = message.decode().unwrap();
                event.kill = Some(event::Kill {
                    task_id: it.task_id,
                    kill_policy: it.kill_policy,
                });
                (Type::Kill, message)
            }
            "FrameworkToExecutorMessage" => {
                let v0::FrameworkToExecutorMessage { data, .. } = message.decode().unwrap();
                event.message = Some(event::Message { data });
                (Type::Message, message)
            }
            _ => (Type::Shutdown, message),
        };
        event.set_type(kind);
        let translator = translators.entry(port);
        let translator = translator.or_insert_with(|| executor::EventTranslator::new(false));
        assert_eq!(translator.translate(event), Some(expected));
    }
    assert_eq!(translators.len(), 6);
}

#[test]
fn subscribe_call_has_its_own_field_numbers() {
    let message = Message {
        name: "mesos.scheduler.Call".to_owned(),
        // An empty framework ID, `force` as field 2, and a suppressed role as field 3.
        body: b"\x10\x01\x1a\x11\x0a\x0a\x0a\x01u\x12\x01n\x1a\x02\x0a\x00\x10\x01\x1a\x01r"[..]
            .into(),
    };
    let Ok(SchedulerRequest::Subscribe { call, failover }) = scheduler::to_request(&message) else {
        panic!("not a subscription");
    };
    assert!(failover && call.framework_id.is_none());
    assert_eq!(call.subscribe.unwrap().suppressed_roles, ["r"]);
}

#[test]
fn malformed_and_foreign_messages_are_rejected_by_name() {
    let mut kill = Message::new(&v0::KillTaskMessage::default());
    kill.body.truncate(4);
    let error = scheduler::to_request(&kill).unwrap_err();
    assert_eq!(
        error.0,
        "KillTaskMessage: task_id: required field is missing"
    );
    let (_, register_agent) = &recorded("slave", "master")[0];
    let error = scheduler::to_request(register_agent).unwrap_err();
    assert!(error.0.contains("RegisterSlaveMessage"), "{error}");
    for (_, message) in recorded("master", "slave") {
        let is_accepted = executor::to_request(&message).is_ok();
        assert_eq!(
            is_accepted,
            short_name(&message) == "FrameworkToExecutorMessage"
        );
    }
}
