//! Allocated time is summed by day, once, and within a limited size.

use crate::support::MasterHarness;
use std::time::Duration;
use tepui_master_machine::accounting::{Account, Day, DayLedger, MAX_DAYS, OTHER, read_usage};
use tepui_master_machine::counters::Counter;
use tepui_master_machine::input::MasterInput;
use tepui_model::time::Instant;

const DAY: u64 = 86_400;

fn start(mut master: MasterHarness) -> MasterHarness {
    // The agent outlasts the jumps of the clock.
    master.config.agent_ping_timeout = Duration::from_secs(1000 * DAY);
    master.config.agent_reregister_timeout = Duration::from_secs(1000 * DAY);
    let _ = master.start_term();
    let _ = master.run("agent a res=cpus:1000;mem:4096;disk:10");
    let _ = master.run("subscribe c failover=600");
    master.advance(Duration::from_secs(1));
    master
}

/// Runs a command at a time in milliseconds.
fn run_at(master: &mut MasterHarness, millis: u64, line: &str) {
    master.now = Instant(millis * 1_000_000);
    let _ = master.run(line);
}

/// Task `t` has had 2 CPUs since second 10.
fn running() -> MasterHarness {
    let mut master = start(MasterHarness::new());
    run_at(&mut master, 10_000, "accept c @m1-S0 | launch t cpus:2");
    master
}

/// Returns whether a tick at this time logs anything.
fn tick_at(master: &mut MasterHarness, seconds: u64) -> bool {
    master.now = Instant(seconds * 1_000_000_000);
    !master.step(MasterInput::Tick).operations.is_empty()
}

fn elect_at(master: &mut MasterHarness, seconds: u64) {
    master.now = Instant(seconds * 1_000_000_000);
    let _ = master.start_term();
}

/// Returns the CPU seconds of each day, as a follower reports them.
fn cpu_seconds(master: &MasterHarness) -> Vec<(Day, f64)> {
    let days = read_usage(&master.replica, master.wall(), 0..=Day::MAX);
    let sum = |it: DayLedger| it.0.values().map(|usage| usage[0]).sum();
    days.map(|(day, it)| (day, sum(it))).collect()
}

#[test]
fn task_of_milliseconds_is_split_at_midnight() {
    let mut master = start(MasterHarness::new());
    let midnight = 30 * DAY * 1000;
    run_at(
        &mut master,
        midnight - 3,
        "accept c @m1-S0 | launch t cpus:2",
    );
    run_at(
        &mut master,
        midnight + 4,
        "update a m1-0000/t TASK_FINISHED uuid=1",
    );
    master.advance(Duration::from_secs(1));
    assert_eq!(cpu_seconds(&master), [(29, 0.006), (30, 0.008)]);
    assert!(!tick_at(&mut master, 32 * DAY));
}

#[test]
fn running_task_counts_up_to_now_and_is_stored_once_a_day() {
    let mut master = running();
    assert!(!tick_at(&mut master, 5010));
    assert_eq!(cpu_seconds(&master), [(0, 10_000.0)]);
    assert!(tick_at(&mut master, DAY + 1));
    assert!(!tick_at(&mut master, DAY + 50));
    assert_eq!(cpu_seconds(&master), [(0, 172_780.0), (1, 100.0)]);
}

#[test]
fn failover_loses_only_the_unflushed_end_of_a_task() {
    let mut master = start(MasterHarness::new());
    run_at(&mut master, 10_000, "accept c @m1-S0 | launch t,u,v cpus:1");
    run_at(
        &mut master,
        110_000,
        "update a m1-0000/t TASK_FINISHED uuid=1",
    );
    run_at(
        &mut master,
        110_500,
        "update a m1-0000/u TASK_FINISHED uuid=2",
    );
    elect_at(&mut master, 120);
    elect_at(&mut master, 210);
    assert_eq!(cpu_seconds(&master), [(0, 100.0 + 100.0 + 200.0)]);
}

#[test]
fn tasks_may_end_before_the_new_leader_has_loaded_them() {
    let mut master = running();
    let _ = master.run("agent b host=b addr=127.0.0.1:6000 res=cpus:600");
    master.advance(Duration::from_secs(1));
    let ids = Vec::from_iter((0..600).map(|it| format!("t{it}"))).join(",");
    run_at(
        &mut master,
        12_000,
        &format!("accept c @m1-S1 | launch {ids} cpus:1 agent=m1-S1"),
    );
    master.config.task_removals_per_step = 1000;
    elect_at(&mut master, 22);
    let _ = master.run("operator teardown m1-0000");
    master.advance(Duration::from_secs(5));
    assert_eq!(cpu_seconds(&master), [(0, 24.0 + 6000.0)]);
}

#[test]
fn clock_skew_counts_nothing_twice() {
    let mut master = running();
    elect_at(&mut master, 110);
    elect_at(&mut master, 50);
    assert_eq!(cpu_seconds(&master), [(0, 200.0)]);
    elect_at(&mut master, 120);
    assert_eq!(cpu_seconds(&master), [(0, 220.0)]);
}

#[test]
fn wrong_clock_neither_erases_nor_stops_the_ledger() {
    let mut master = running();
    elect_at(&mut master, 9000 * DAY);
    elect_at(&mut master, 20 * DAY);
    tick_at(&mut master, 20 * DAY + 5);
    let days = cpu_seconds(&master);
    assert_eq!((days[0].0, &days[7..]), (0, &[(7, 20.0), (20, 10.0)][..]));
}

#[test]
fn oldest_days_expire() {
    let mut master = running();
    (1..=81).for_each(|it| elect_at(&mut master, it * 5 * DAY));
    let days = cpu_seconds(&master);
    assert_eq!((days.len(), days[0]), (MAX_DAYS, (5, 172_800.0)));
}

#[test]
fn nothing_is_stored_until_the_cluster_is_upgraded() {
    let mut master = MasterHarness::new();
    master.replica = master.replica.with_supported_version(3);
    let mut master = start(master);
    run_at(&mut master, 10_000, "accept c @m1-S0 | launch t cpus:2");
    master.replica = master.replica.with_supported_version(4);
    elect_at(&mut master, 100);
    assert!(!master.replica.has_variable_with_prefix("usage/"));
    let _ = master.run("operator upgrade 4");
    master.advance(Duration::from_secs(10));
    assert_eq!(cpu_seconds(&master), [(0, 20.0)]);
}

#[test]
fn full_day_is_counted_as_an_overflow() {
    let mut master = running();
    let overflows =
        |it: &mut MasterHarness| it.machine().counters().get(Counter::AccountingOverflows);
    assert!(tick_at(&mut master, DAY));
    assert_eq!(overflows(&mut master), 0);
    let launches = (0..600).map(|it| format!(" | launch ChronosTask:{it:0>220} cpus:1"));
    let accept = format!("accept c @m1-S0{}", String::from_iter(launches));
    run_at(&mut master, (DAY + 10) * 1000, &accept);
    assert!(tick_at(&mut master, 2 * DAY));
    assert_eq!(overflows(&mut master), 1);
}

#[test]
fn totals_stay_right_when_names_overflow() {
    let charge = |owner: usize, job: usize| {
        let (owner, job) = (format!("owner-{owner}"), format!("job-{job}"));
        (
            Account {
                owner,
                job,
                ..Account::default()
            },
            [1.0, 2.0, 3.0],
        )
    };
    let mut ledger = DayLedger::default();
    assert!(ledger.add((0..100).map(|it| charge(0, it)).collect()));
    assert!(!ledger.add((100..5000).map(|it| charge(0, it)).collect()));
    assert!(!ledger.0.contains_key(&None));
    assert!(ledger.0.keys().flatten().any(|it| it.job == OTHER));
    ledger.add((0..5000).map(|it| charge(it, 0)).collect());
    let stored = ledger.encode();
    assert!(stored.len() <= 160 << 10);
    let DayLedger(rows) = DayLedger::decode(&stored);
    assert!(rows.contains_key(&None));
    assert_eq!(rows[&Some(charge(0, 0).0)], [2.0, 4.0, 6.0]);
    assert_eq!(rows.values().map(|it| it[2]).sum::<f64>(), 30_000.0);
}

#[test]
fn stored_usage_stays_readable() {
    let stored = b"\x0a\x2f\x0a\x12\x0a\x01r\x12\x01o\x1a\x01s\x22\x01j\x2a\x01u\x32\x01f\
        \x11\0\0\0\0\0\0\xf0\x3f\x19\0\0\0\0\0\0\0\x40\x21\0\0\0\0\0\0\x08\x40";
    let (account, usage) = DayLedger::decode(stored).0.pop_first().unwrap();
    let it = account.unwrap();
    let names = [
        it.role,
        it.owner,
        it.service,
        it.job,
        it.user,
        it.framework_user,
    ];
    assert_eq!(
        (names.concat().as_str(), usage),
        ("rosjuf", [1.0, 2.0, 3.0])
    );

    let mut master = running();
    elect_at(&mut master, 20);
    let variable = |name| master.replica.variable("tepui:masters", name);
    assert_eq!(variable("usage/watermark").unwrap().value, "20000");
    assert!(variable("usage/days/0000000").is_some());
}
