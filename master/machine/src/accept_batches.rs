//! Long ACCEPTs in slices: a step takes milliseconds, however many tasks a client launches at once.
//!
//! Each slice is an ACCEPT of its own. What it leaves of the offers stays out under the id of the
//! first of them, for the next slice alone; only the last one gives it back. So whatever happens in
//! between (an agent that goes away, another machine) happens to an offer, as it always may.

use std::{collections::VecDeque, sync::Arc};

use tepui_model::{
    call::Call,
    operation::{OfferOperation, OperationKind},
    task::TaskInfo,
};

use crate::input::{Input, SchedulerCall, Slice};

/// What one slice costs at most: a task counts one, and one more for each [`BYTES`].
pub const BUDGET: usize = 64;
/// Bytes of a task's description that cost as much as a small task.
const BYTES: usize = 4096;

/// A call of more operations comes in slices whatever is wrong with it.
const OPERATIONS: usize = 1_000;

fn cost(task: &TaskInfo) -> usize {
    1 + task.payload.len() / BYTES
}

/// Queues an input, cut into slices of this budget when it is an ACCEPT that costs more.
pub(crate) fn push(queue: &mut VecDeque<Input>, input: Input, budget: usize) {
    match input {
        Input::SchedulerCall(call) if is_long(&call.call, budget) => {
            queue.extend(cut(call, budget).into_iter().map(Input::SchedulerCall));
        }
        input => queue.push_back(input),
    }
}

/// What an operation without tasks costs: all that its agent has, which may be a megabyte, is written down anew for it.
const OTHER: usize = 16;

fn weight(operation: &OfferOperation) -> usize {
    match operation.tasks() {
        [] => OTHER,
        tasks => tasks.iter().map(|it| cost(it)).sum(),
    }
}

fn is_long(call: &Call, budget: usize) -> bool {
    let Call::Accept { operations, .. } = call else {
        return false;
    };
    // One that cannot be read fails all tasks of the call: they are refused together.
    let mut launches = operations.iter().filter(|it| !it.tasks().is_empty());
    operations.iter().map(weight).sum::<usize>() > budget
        && (operations.len() > OPERATIONS || launches.all(|it| it.fault().is_none()))
}

fn cut(call: SchedulerCall, budget: usize) -> Vec<SchedulerCall> {
    let Call::Accept {
        mut offer_ids,
        operations,
        filters,
    } = call.call
    else {
        return vec![call];
    };
    let slices = slices(operations, budget);
    let last = slices.len() - 1;
    let of_slice = |(index, operations)| {
        let follows = index > 0;
        let rest = offer_ids.iter().take(1).cloned().collect();
        SchedulerCall {
            // Answered when all is done.
            reply: call.reply.filter(|_| index == last),
            framework_id: call.framework_id.clone(),
            stream: call.stream.clone(),
            principal: call.principal.clone(),
            call: Call::Accept {
                offer_ids: match follows {
                    true => rest,
                    false => std::mem::replace(&mut offer_ids, rest),
                },
                operations,
                filters,
            },
            slice: Slice {
                follows,
                goes_on: index < last,
            },
        }
    };
    slices.into_iter().enumerate().map(of_slice).collect()
}

/// The operations in their order; a LAUNCH is cut where a slice is full.
fn slices(operations: Vec<OfferOperation>, budget: usize) -> Vec<Vec<OfferOperation>> {
    let mut slices = vec![];
    let (mut slice, mut spent) = (vec![], 0);
    let is_full = |spent: usize, cost: usize| spent > 0 && spent + cost > budget;
    for operation in operations {
        let tasks = match operation {
            OfferOperation {
                id: None,
                kind: OperationKind::Launch { tasks },
            } => tasks,
            whole => {
                let cost = weight(&whole);
                if is_full(spent, cost) {
                    slices.push(std::mem::take(&mut slice));
                    spent = 0;
                }
                spent += cost;
                slice.push(whole);
                continue;
            }
        };
        let mut part = Vec::new();
        for task in tasks {
            if is_full(spent, cost(&task)) {
                slice.extend(launch(std::mem::take(&mut part)));
                slices.push(std::mem::take(&mut slice));
                spent = 0;
            }
            spent += cost(&task);
            part.push(task);
        }
        slice.extend(launch(part));
    }
    slices.push(slice);
    slices
}

fn launch(tasks: Vec<Arc<TaskInfo>>) -> Option<OfferOperation> {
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

    fn launch_of(ids: std::ops::Range<usize>, bytes: usize) -> wire::offer::Operation {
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

    /// Tasks, offers, whether it follows and goes on, and whether it is answered, of each slice.
    fn cut_up(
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
        let input = Input::SchedulerCall(SchedulerCall {
            reply: Some(RequestId(1)),
            framework_id: FrameworkId::from("f"),
            stream: StreamRef::Header(None),
            principal: None,
            call: Call::from_wire(call, None).expect("an ACCEPT").1,
            slice: Slice::default(),
        });
        push(&mut queue, input, budget);
        let described = queue.into_iter().map(|it| match it {
            Input::SchedulerCall(SchedulerCall {
                reply,
                slice,
                call:
                    Call::Accept {
                        offer_ids,
                        operations,
                        ..
                    },
                ..
            }) => {
                let tasks = operations.iter().map(|it| it.tasks().len()).sum();
                let flags = [slice.follows, slice.goes_on, reply.is_some()];
                (tasks, offer_ids.len(), flags)
            }
            other => panic!("{other:?}"),
        });
        described.collect()
    }

    #[test]
    fn what_is_short_stays_whole() {
        let whole = [(4, 2, [false, false, true])];
        assert_eq!(cut_up(vec![launch_of(0..4, 1)], 4), whole);
    }

    #[test]
    fn operations_without_tasks_come_in_slices_too() {
        let other = wire::offer::Operation {
            r#type: Some(wire::offer::operation::Type::Reserve as i32),
            reserve: Some(wire::offer::operation::Reserve::default()),
            ..Default::default()
        };
        let cut = cut_up(vec![other; 6], BUDGET);
        assert_eq!(
            cut,
            [(0, 2, [false, true, false]), (0, 1, [true, false, true])]
        );
    }

    #[test]
    fn no_step_launches_hundreds() {
        let cut = cut_up(vec![launch_of(0..10_000, 1)], BUDGET);
        assert!(cut.iter().all(|(tasks, ..)| *tasks <= 100), "{cut:?}");
        assert_eq!(cut.iter().map(|(tasks, ..)| tasks).sum::<usize>(), 10_000);
    }

    #[test]
    fn many_tasks_come_in_slices_and_large_ones_count_more() {
        let first = (4, 2, [false, true, false]);
        assert_eq!(
            cut_up(vec![launch_of(0..6, 1), launch_of(6..9, 1)], 4),
            [
                first,
                (4, 1, [true, true, false]),
                (1, 1, [true, false, true])
            ]
        );
        let alone = cut_up(vec![launch_of(0..2, 10 * BYTES)], 4);
        assert_eq!(
            alone,
            [(1, 2, [false, true, false]), (1, 1, [true, false, true])]
        );
    }
}
