//! Tests of the no-op agents.

use super::*;
use master_message::Kind as From;
use tepui_protocol::{link::UpdateFramework, log::Command};

/// After a failover the agent may reattach before the framework resubscribes. Without a resend,
/// the run would hang.
#[test]
fn resubscribed_framework_receives_unacknowledged_updates() {
    let agent = NoopAgent::new(
        0,
        AgentProfile::with_task_lifetime(TaskLifetime::Unlimited),
        Arc::default(),
    );
    let deliver = |kind| {
        let (fence, kind) = (None, Some(kind));
        agent.handle_message(MasterMessage { fence, kind })
    };
    let mut updates = deliver(From::Command(Command {
        sequence: 1,
        kind: Some(command::Kind::RunTask(RunTask {
            framework_id: "f".into(),
            task_id: "t".into(),
            ..Default::default()
        })),
    }));
    let resubscribe = |id: &str| {
        deliver(From::UpdateFramework(UpdateFramework {
            framework_id: id.into(),
            ..Default::default()
        }))
    };
    updates.retain(|it| matches!(it, agent_message::Kind::TaskUpdate(_)));
    assert_eq!(updates.len(), 1);
    assert_eq!(resubscribe("another"), []);
    assert_eq!(resubscribe("f"), updates);
}

#[test]
fn kill_is_reported_after_the_running_update_is_acknowledged() {
    let profile = AgentProfile::with_task_lifetime(TaskLifetime::Unlimited);
    let agent = NoopAgent::new(0, profile, Arc::default());
    let deliver = |kind| {
        let (fence, kind) = (None, Some(kind));
        let replies = agent.handle_message(MasterMessage { fence, kind });
        replies.into_iter().find_map(|it| match it {
            agent_message::Kind::TaskUpdate(it) => v1::TaskStatus::decode(it.status_payload).ok(),
            _ => None,
        })
    };
    let command = |sequence, kind| {
        deliver(From::Command(Command {
            sequence,
            kind: Some(kind),
        }))
    };
    let acknowledge = |status: v1::TaskStatus| {
        deliver(From::AcknowledgeUpdate(AcknowledgeUpdate {
            uuid: status.uuid.unwrap(),
            ..Default::default()
        }))
    };
    let running = command(1, command::Kind::RunTask(Default::default())).unwrap();
    assert_eq!(command(2, command::Kind::Kill(Default::default())), None);
    let killed = acknowledge(running).unwrap();
    assert_eq!(killed.state(), v1::TaskState::TaskKilled);
    assert_eq!(acknowledge(killed), None);
    assert!(agent.lock().tasks.is_empty());
}
