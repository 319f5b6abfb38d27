//! Builders for scheduler API calls.
//!
//! The functions build `mesos.v1.scheduler.Call` messages for a `Driver` to send. The session fills
//! in the framework id.

use bytes::Bytes;
use tepui_proto::mesos::v1;
use v1::scheduler::{Call, call};

fn empty_call(kind: call::Type) -> Call {
    Call {
        r#type: Some(kind as i32),
        ..Call::default()
    }
}

/// Builds SUBSCRIBE. It is a resubscription if `framework` has an id.
pub fn subscribe(framework: v1::FrameworkInfo, suppressed_roles: Vec<String>) -> Call {
    Call {
        framework_id: framework.id.clone(),
        subscribe: Some(call::Subscribe {
            framework_info: framework,
            suppressed_roles,
            offer_constraints: None,
        }),
        ..empty_call(call::Type::Subscribe)
    }
}

/// Builds ACCEPT for offers of one agent. The operations are applied in order, and the remaining
/// resources are declined with `filters`.
pub fn accept(
    offer_ids: Vec<v1::OfferId>,
    operations: Vec<v1::offer::Operation>,
    filters: Option<v1::Filters>,
) -> Call {
    Call {
        accept: Some(call::Accept {
            offer_ids,
            operations,
            filters,
        }),
        ..empty_call(call::Type::Accept)
    }
}

/// Builds a LAUNCH operation for `tasks`, to be passed to [`accept`].
pub fn launch(tasks: Vec<v1::TaskInfo>) -> v1::offer::Operation {
    v1::offer::Operation {
        r#type: Some(v1::offer::operation::Type::Launch as i32),
        launch: Some(v1::offer::operation::Launch { task_infos: tasks }),
        ..Default::default()
    }
}

/// Builds DECLINE. The resources are not offered to the framework again until the filter expires.
pub fn decline(offer_ids: Vec<v1::OfferId>, filters: Option<v1::Filters>) -> Call {
    Call {
        decline: Some(call::Decline { offer_ids, filters }),
        ..empty_call(call::Type::Decline)
    }
}

/// Builds REVIVE, which resumes offers and clears the filters of `roles` (all roles if empty).
pub fn revive(roles: Vec<String>) -> Call {
    Call {
        revive: Some(call::Revive { roles }),
        ..empty_call(call::Type::Revive)
    }
}

/// Builds SUPPRESS, which stops offers for `roles` (all roles if empty) until they are revived.
pub fn suppress(roles: Vec<String>) -> Call {
    Call {
        suppress: Some(call::Suppress { roles }),
        ..empty_call(call::Type::Suppress)
    }
}

/// Builds KILL. `kill_policy`, if given, overrides the task's own policy.
pub fn kill(
    task_id: v1::TaskId,
    agent_id: Option<v1::AgentId>,
    kill_policy: Option<v1::KillPolicy>,
) -> Call {
    Call {
        kill: Some(call::Kill {
            task_id,
            agent_id,
            kill_policy,
        }),
        ..empty_call(call::Type::Kill)
    }
}

/// Builds ACKNOWLEDGE for the status update with this uuid.
pub fn acknowledge(agent_id: v1::AgentId, task_id: v1::TaskId, uuid: Bytes) -> Call {
    Call {
        acknowledge: Some(call::Acknowledge {
            agent_id,
            task_id,
            uuid,
        }),
        ..empty_call(call::Type::Acknowledge)
    }
}

/// Builds ACKNOWLEDGE for `status`. Returns `None` if it has no uuid or agent id, and so needs no
/// acknowledgement.
pub fn acknowledgement(status: &v1::TaskStatus) -> Option<Call> {
    Some(acknowledge(
        status.agent_id.clone()?,
        status.task_id.clone(),
        status.uuid.clone()?,
    ))
}

/// Builds RECONCILE for `tasks`, or for all active tasks if empty (implicit reconciliation).
pub fn reconcile(tasks: Vec<call::reconcile::Task>) -> Call {
    Call {
        reconcile: Some(call::Reconcile { tasks }),
        ..empty_call(call::Type::Reconcile)
    }
}

/// Builds MESSAGE, which sends opaque data to an executor.
pub fn message(agent_id: v1::AgentId, executor_id: v1::ExecutorId, data: Bytes) -> Call {
    Call {
        message: Some(call::Message {
            agent_id,
            executor_id,
            data,
        }),
        ..empty_call(call::Type::Message)
    }
}

/// Builds SHUTDOWN, which stops a custom executor.
pub fn shutdown(agent_id: v1::AgentId, executor_id: v1::ExecutorId) -> Call {
    Call {
        shutdown: Some(call::Shutdown {
            executor_id,
            agent_id,
        }),
        ..empty_call(call::Type::Shutdown)
    }
}

/// Builds TEARDOWN, which removes the framework and kills all its tasks.
pub fn teardown() -> Call {
    empty_call(call::Type::Teardown)
}

/// Builds UPDATE_FRAMEWORK, which replaces the framework info and the suppressed roles.
pub fn update_framework(framework: v1::FrameworkInfo, suppressed_roles: Vec<String>) -> Call {
    Call {
        update_framework: Some(call::UpdateFramework {
            framework_info: framework,
            suppressed_roles,
            offer_constraints: None,
        }),
        ..empty_call(call::Type::UpdateFramework)
    }
}
