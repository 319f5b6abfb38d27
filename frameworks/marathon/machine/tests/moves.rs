//! Moving an instance to another agent for a client.

use crate::kept_room::{run_for, tasks};
use crate::releases::{apply, cluster, is_settled, with};
use crate::support::{CrashPoint, SchedulerHarness};
use crate::volumes::{db, has_idle_reservation, only_task, released};
use serde_json::json;
use tepui_marathon_machine::{
    CommandReply, PathId,
    command::RequestedChange,
    moves::{MovePhase, MoveStatus, MoveStep},
};

fn step(world: &mut SchedulerHarness, step: MoveStep) -> Result<MoveStatus, String> {
    world.send_command(RequestedChange::Move(PathId::new("/shop/db"), step), "");
    match &world.output.replies.last().unwrap().1 {
        CommandReply::Move(status) => Ok(status.clone()),
        other => Err(format!("{other:?}")),
    }
}

fn agent_of(world: &SchedulerHarness, task: &str) -> String {
    world.cluster.tasks[task].info.agent_id.value.clone()
}

/// Returns the ID of the move, after it has had time to find room.
fn start(world: &mut SchedulerHarness, task: &str, agent: Option<&str>) -> String {
    let (instance, agent) = (task.to_owned(), agent.map(str::to_owned));
    let id = step(world, MoveStep::Start { instance, agent }).unwrap().id;
    run_for(world, 8);
    id
}

fn stop(world: &mut SchedulerHarness, id: &str) -> MoveStatus {
    step(world, MoveStep::Stop { id: id.into() }).unwrap();
    run_for(world, 8);
    step(world, MoveStep::Stop { id: id.into() }).unwrap()
}

#[test]
fn an_instance_stays_stopped_until_the_finish_and_then_has_the_new_volume() {
    let world = &mut cluster(&[("a", 4), ("b", 4)]);
    apply(world, &db(1, 10), "");
    let old = released(world, &only_task(world));
    let id = start(world, &old.instance, None);
    let finish = || MoveStep::Finish { id: id.clone() };
    assert!(
        step(world, finish())
            .unwrap_err()
            .contains("not been stopped")
    );
    let status = stop(world, &id);
    assert!(status.phase == MovePhase::Stopped && world.cluster.tasks.is_empty());
    assert_eq!(step(world, finish()).unwrap().phase, MovePhase::Done);
    world.fail_over();
    assert_eq!(step(world, finish()).unwrap().phase, MovePhase::Done);
    run_for(world, 8);
    let (new, target) = (released(world, &only_task(world)), status.target.unwrap());
    assert_eq!(target.volumes[0].from, old.volumes[0].id);
    assert_eq!(target.volumes[0].to, new.volumes[0].id);
    assert!(new.agent == target.agent && new.agent != old.agent);
    assert!(is_settled(world) && !has_idle_reservation(world));
}

#[test]
fn a_move_that_ends_early_leaves_only_the_old_volume() {
    let faults: [fn(&mut SchedulerHarness, String); 4] = [
        |world, id| drop(step(world, MoveStep::Cancel { id })),
        |world, _| run_for(world, 21),
        |world, _| world.fail_over(),
        |world, id| {
            world.crash = Some(CrashPoint::BeforeStoring);
            let finish = RequestedChange::Move(PathId::new("/shop/db"), MoveStep::Finish { id });
            world.send_command(finish, "");
        },
    ];
    for (fault, is_stopped) in faults
        .iter()
        .flat_map(|fault| [(fault, false), (fault, true)])
    {
        let world = &mut cluster(&[("a", 4), ("b", 4)]);
        apply(world, &db(1, 10), "");
        let old = released(world, &only_task(world));
        let id = start(world, &old.instance, None);
        assert!(has_idle_reservation(world));
        if is_stopped {
            stop(world, &id);
        }
        fault(world, id.clone());
        run_for(world, 21);
        assert!(
            step(world, MoveStep::Finish { id })
                .unwrap_err()
                .contains("ended early")
        );
        assert_eq!(released(world, &only_task(world)), old);
        assert!(is_settled(world) && !has_idle_reservation(world));
    }
}

#[test]
fn a_move_needs_room_and_respects_constraints() {
    let world = &mut cluster(&[("a", 4), ("b", 4)]);
    let app = json!({"stateful": true, "instances": 2, "constraints": [["hostname", "UNIQUE"]]});
    apply(world, &with(&db(1, 10), app), "");
    let before = tasks(world, "shop_db");
    let id = start(world, &before[0], None);
    let status = stop(world, &id);
    assert_eq!(status.phase, MovePhase::Preparing);
    assert!(status.obstacle.unwrap().ends_with("violates a constraint"));
    let (instance, agent) = (before[1].clone(), None);
    let refusal = step(world, MoveStep::Start { instance, agent }).unwrap_err();
    assert!(refusal.contains("one at a time"), "{refusal}");
    assert_eq!(tasks(world, "shop_db"), before);
}

#[test]
fn an_unreachable_member_is_not_stopped_while_another_is_down() {
    let world = &mut cluster(&[("a", 4), ("b", 4), ("c", 4)]);
    let app = json!({"stateful": true, "instances": 2, "constraints": [["hostname", "UNIQUE"]]});
    apply(world, &with(&db(1, 10), app), "");
    let members = tasks(world, "shop_db");
    let id = start(world, &members[0], None);
    for member in &members {
        let agent = agent_of(world, member);
        world.cluster.agents.get_mut(&agent).unwrap().is_reachable = false;
        world.cluster.report_task(member, None);
    }
    run_for(world, 1);
    let status = stop(world, &id);
    assert_eq!(status.phase, MovePhase::Reserved);
    assert!(
        status
            .obstacle
            .unwrap()
            .starts_with("another instance is down")
    );
}

#[test]
fn a_restore_gives_up_an_unreachable_instance_unless_it_is_a_member() {
    for is_stateful in [false, true] {
        let world = &mut cluster(&[("a", 4), ("b", 4)]);
        apply(
            world,
            &with(&db(1, 10), json!({"stateful": is_stateful})),
            "",
        );
        let instance = only_task(world);
        let lost = agent_of(world, &instance);
        world.cluster.agents.get_mut(&lost).unwrap().is_reachable = false;
        world.cluster.report_task(&instance, None);
        run_for(world, 1);
        let started = step(
            world,
            MoveStep::Restore {
                instance,
                agent: None,
            },
        );
        if is_stateful {
            assert!(started.unwrap_err().contains("may still run that member"));
            continue;
        }
        let id = started.unwrap().id;
        run_for(world, 8);
        assert_eq!(stop(world, &id).phase, MovePhase::Stopped);
        step(world, MoveStep::Finish { id }).unwrap();
        run_for(world, 8);
        let mut agents = world
            .cluster
            .tasks
            .values()
            .map(|task| &task.info.agent_id.value);
        assert!(agents.any(|agent| *agent != lost));
    }
}

#[test]
fn an_instance_without_volumes_is_replaced_on_the_named_agent() {
    for is_stateful in [false, true] {
        for position in 0..2 {
            let world = &mut cluster(&[("a", 4), ("b", 4), ("c", 4)]);
            let app = json!({"id": "/shop/db", "cmd": "db", "cpus": 1, "stateful": is_stateful});
            apply(world, &app, "");
            let task = only_task(world);
            let mut others = world
                .cluster
                .agents
                .keys()
                .filter(|id| **id != agent_of(world, &task));
            let target = others.nth(position).unwrap().clone();
            let id = start(world, &task, Some(&target));
            run_for(world, 8);
            assert_eq!(
                step(world, MoveStep::renew(id)).unwrap().phase,
                MovePhase::Done
            );
            assert_eq!(agent_of(world, &only_task(world)), target);
        }
    }
}

#[test]
fn a_backup_from_during_a_move_does_not_undo_it() {
    let world = &mut cluster(&[("a", 4), ("b", 4)]);
    apply(world, &with(&db(1, 10), json!({"stateful": true})), "");
    let id = start(world, &only_task(world), None);
    let backup = world.records.clone();
    stop(world, &id);
    step(world, MoveStep::Finish { id }).unwrap();
    run_for(world, 8);
    let moved = only_task(world);
    (world.records, world.is_restored) = (backup, true);
    world.fail_over();
    run_for(world, 60);
    assert_eq!(only_task(world), moved);
}
