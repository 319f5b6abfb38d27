//! A simulated user who moves instances to other agents, as `tepui volume move` does.

use crate::{core::SimContext, random::SimRng};
use tepui_marathon_machine::{
    InstanceId, MarathonCommand,
    command::RequestedChange,
    moves::{MovePhase, MoveStep},
    state::SchedulerView,
};

/// Starts to move some instance.
pub(super) fn draw_start(random: &mut SimRng, view: &SchedulerView) -> Option<MarathonCommand> {
    let instances = Vec::from_iter(super::instances(view));
    let id = &(!instances.is_empty()).then(|| random.pick(&instances))?.id;
    let step = MoveStep::Start {
        instance: id.to_string(),
        agent: None,
    };
    Some(RequestedChange::Move(id.app.clone(), step).into())
}

/// Takes the step that follows the last reply, or now and then gives up.
pub(super) fn draw_step(core: &SimContext, random: &mut SimRng) -> Option<MarathonCommand> {
    let reply = core.checkers.releases.moves.reply.as_ref()?;
    let (id, service) = (reply.id.clone(), InstanceId::from_task_id(&reply.id)?.0.app);
    let step = match reply.phase {
        MovePhase::Done | MovePhase::Canceled => return None,
        _ if core.workload_stopped || random.chance(50) => MoveStep::Cancel { id },
        MovePhase::Preparing | MovePhase::Replacing => MoveStep::renew(id),
        MovePhase::Reserved | MovePhase::Stopping => MoveStep::Stop { id },
        MovePhase::Stopped => MoveStep::Finish { id },
    };
    Some(RequestedChange::Move(service, step).into())
}
