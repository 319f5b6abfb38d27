//! Splits a large ACCEPT into batches, so that a step takes milliseconds however many tasks a
//! framework launches at once.
//!
//! Each batch is a separate ACCEPT. The resources that it leaves unused stay outstanding under the
//! ID of the first offer, for the next batch only; the last batch returns them to the allocator.
//! Anything that happens between two batches (the agent disconnects, the state machine is replaced)
//! therefore affects an ordinary offer and needs no special handling.

use std::{collections::VecDeque, sync::Arc};

use tepui_model::{
    call::Call,
    operation::{OfferOperation, OperationKind},
    task::TaskInfo,
};

use crate::input::{AcceptBatch, MasterInput, SchedulerCall};

/// Maximum cost of one batch. A task costs 1, plus 1 for every [`BYTES_PER_COST_UNIT`] of its
/// `TaskInfo`.
pub const BATCH_BUDGET: usize = 64;
/// Bytes of `TaskInfo` that cost as much as one small task.
const BYTES_PER_COST_UNIT: usize = 4096;

/// A call with more operations than this is split even if it contains an invalid launch.
const ALWAYS_SPLIT_OPERATIONS: usize = 1_000;

fn task_cost(task: &TaskInfo) -> usize {
    1 + task.payload.len() / BYTES_PER_COST_UNIT
}

/// Enqueues an input, splitting it into batches if it is an ACCEPT that costs more than `budget`.
pub(crate) fn push(queue: &mut VecDeque<MasterInput>, input: MasterInput, budget: usize) {
    match input {
        MasterInput::SchedulerCall(call) if should_split(&call.call, budget) => {
            queue.extend(
                split_call(call, budget)
                    .into_iter()
                    .map(MasterInput::SchedulerCall),
            );
        }
        input => queue.push_back(input),
    }
}

/// Cost of an operation without tasks. It logs the agent's total resources again, which can take a
/// megabyte.
const NON_LAUNCH_COST: usize = 16;

fn operation_cost(operation: &OfferOperation) -> usize {
    match operation.tasks() {
        [] => NON_LAUNCH_COST,
        tasks => tasks.iter().map(|it| task_cost(it)).sum(),
    }
}

fn should_split(call: &Call, budget: usize) -> bool {
    let Call::Accept { operations, .. } = call else {
        return false;
    };
    // A launch that cannot be parsed fails all tasks of the call, so they must be rejected in one
    // step.
    let mut launches = operations.iter().filter(|it| !it.tasks().is_empty());
    operations.iter().map(operation_cost).sum::<usize>() > budget
        && (operations.len() > ALWAYS_SPLIT_OPERATIONS
            || launches.all(|it| it.parse_error().is_none()))
}

fn split_call(call: SchedulerCall, budget: usize) -> Vec<SchedulerCall> {
    let Call::Accept {
        mut offer_ids,
        operations,
        filters,
    } = call.call
    else {
        return vec![call];
    };
    let batches = split_operations(operations, budget);
    let last = batches.len() - 1;
    let to_call = |(index, operations)| {
        let has_previous = index > 0;
        let first_offer = offer_ids.iter().take(1).cloned().collect();
        SchedulerCall {
            // Only the last batch sends the response.
            reply: call.reply.filter(|_| index == last),
            framework_id: call.framework_id.clone(),
            stream: call.stream.clone(),
            principal: call.principal.clone(),
            call: Call::Accept {
                offer_ids: if has_previous {
                    first_offer
                } else {
                    std::mem::replace(&mut offer_ids, first_offer)
                },
                operations,
                filters,
            },
            batch: AcceptBatch {
                has_previous,
                has_next: index < last,
            },
        }
    };
    batches.into_iter().enumerate().map(to_call).collect()
}

/// Groups the operations into batches, preserving their order. A LAUNCH is split where a batch is
/// full.
fn split_operations(operations: Vec<OfferOperation>, budget: usize) -> Vec<Vec<OfferOperation>> {
    let mut batches = vec![];
    let (mut batch, mut spent) = (vec![], 0);
    let is_full = |spent: usize, cost: usize| spent > 0 && spent + cost > budget;
    for operation in operations {
        let tasks = match operation {
            OfferOperation {
                id: None,
                kind: OperationKind::Launch { tasks },
            } => tasks,
            unsplittable => {
                let cost = operation_cost(&unsplittable);
                if is_full(spent, cost) {
                    batches.push(std::mem::take(&mut batch));
                    spent = 0;
                }
                spent += cost;
                batch.push(unsplittable);
                continue;
            }
        };
        let mut part = Vec::new();
        for task in tasks {
            if is_full(spent, task_cost(&task)) {
                batch.extend(launch_operation(std::mem::take(&mut part)));
                batches.push(std::mem::take(&mut batch));
                spent = 0;
            }
            spent += task_cost(&task);
            part.push(task);
        }
        batch.extend(launch_operation(part));
    }
    batches.push(batch);
    batches
}

fn launch_operation(tasks: Vec<Arc<TaskInfo>>) -> Option<OfferOperation> {
    (!tasks.is_empty()).then_some(OfferOperation {
        id: None,
        kind: OperationKind::Launch { tasks },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::{RequestId, StreamRef};
    use tepui_model::{FrameworkId, wire};

    fn wire_launch(ids: std::ops::Range<usize>, bytes: usize) -> wire::offer::Operation {
        let task = |id: usize| wire::TaskInfo {
            name: "x".repeat(bytes),
            task_id: wire::TaskId {
                value: format!("t{id}"),
            },
            ..Default::default()
        };
        wire::offer::Operation {
            r#type: Some(wire::offer::operation::Type::Launch as i32),
            launch: Some(wire::offer::operation::Launch {
                task_infos: ids.map(task).collect(),
            }),
            ..Default::default()
        }
    }

    /// Returns, for each batch: its task count, its offer count, and whether it has a predecessor,
    /// a successor and a reply.
    fn describe_batches(
        operations: Vec<wire::offer::Operation>,
        budget: usize,
    ) -> Vec<(usize, usize, [bool; 3])> {
        let accept = wire::scheduler::call::Accept {
            offer_ids: ["o1", "o2"]
                .map(|it| wire::OfferId { value: it.into() })
                .into(),
            operations,
            ..Default::default()
        };
        let call = wire::scheduler::Call {
            framework_id: Some(wire::FrameworkId { value: "f".into() }),
            r#type: Some(wire::scheduler::call::Type::Accept as i32),
            accept: Some(accept),
            ..Default::default()
        };
        let mut queue = VecDeque::new();
        let input = MasterInput::SchedulerCall(SchedulerCall {
            reply: Some(RequestId(1)),
            framework_id: FrameworkId::from("f"),
            stream: StreamRef::Header(None),
            principal: None,
            call: Call::from_wire(call, None).expect("valid ACCEPT call").1,
            batch: AcceptBatch::default(),
        });
        push(&mut queue, input, budget);
        let described = queue.into_iter().map(|it| match it {
            MasterInput::SchedulerCall(SchedulerCall {
                reply,
                batch,
                call:
                    Call::Accept {
                        offer_ids,
                        operations,
                        ..
                    },
                ..
            }) => {
                let tasks = operations.iter().map(|it| it.tasks().len()).sum();
                let flags = [batch.has_previous, batch.has_next, reply.is_some()];
                (tasks, offer_ids.len(), flags)
            }
            other => panic!("{other:?}"),
        });
        described.collect()
    }

    #[test]
    fn small_accept_is_not_split() {
        let whole = [(4, 2, [false, false, true])];
        assert_eq!(describe_batches(vec![wire_launch(0..4, 1)], 4), whole);
    }

    #[test]
    fn operations_without_tasks_are_batched() {
        let reserve = wire::offer::Operation {
            r#type: Some(wire::offer::operation::Type::Reserve as i32),
            reserve: Some(wire::offer::operation::Reserve::default()),
            ..Default::default()
        };
        let batches = describe_batches(vec![reserve; 6], BATCH_BUDGET);
        assert_eq!(
            batches,
            [(0, 2, [false, true, false]), (0, 1, [true, false, true])]
        );
    }

    #[test]
    fn batch_has_at_most_100_tasks() {
        let batches = describe_batches(vec![wire_launch(0..10_000, 1)], BATCH_BUDGET);
        assert!(
            batches.iter().all(|(tasks, ..)| *tasks <= 100),
            "{batches:?}"
        );
        assert_eq!(
            batches.iter().map(|(tasks, ..)| tasks).sum::<usize>(),
            10_000
        );
    }

    #[test]
    fn launches_are_split_by_task_count_and_size() {
        let first = (4, 2, [false, true, false]);
        assert_eq!(
            describe_batches(vec![wire_launch(0..6, 1), wire_launch(6..9, 1)], 4),
            [
                first,
                (4, 1, [true, true, false]),
                (1, 1, [true, false, true])
            ]
        );
        let large_tasks = describe_batches(vec![wire_launch(0..2, 10 * BYTES_PER_COST_UNIT)], 4);
        assert_eq!(
            large_tasks,
            [(1, 2, [false, true, false]), (1, 1, [true, false, true])]
        );
    }
}
