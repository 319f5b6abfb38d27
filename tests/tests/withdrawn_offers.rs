//! `tepui run` waits for another offer if its first is withdrawn.

use crate::teams::site::Site;
use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
};
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT};

#[test]
fn a_run_survives_the_loss_of_its_offer() -> Result<()> {
    let site = Site::start()?;
    let ops = &site.ops;
    let wait_for_run = |has_offers: bool| {
        wait_for("the run's framework", DEFAULT_TIMEOUT, || {
            let all = ops.get("/frameworks")?.json()?;
            let mut frameworks = all["frameworks"].as_array().into_iter().flatten();
            let run = frameworks.find(|own| own["name"].to_string().contains("tepui run"));
            ensure!(
                run.is_some_and(|run| run["offers"][0].is_object() == has_offers),
                "{run:?}"
            );
            Ok(Some(()))
        })
    };
    ops.run("agent deactivate S0")?;
    let mut command = ops.command("run -- echo ran");
    let mut run = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut messages = BufReader::new(run.stderr.take().context("no stderr")?).lines();
    let waiting = messages.next().context("the run has ended")??;
    ensure!(waiting.contains("waiting for an offer"), "{waiting}");
    kill_process(Pid::from_child(&run), Signal::STOP)?;
    let withdraw = || {
        ops.run("agent reactivate S0")?;
        wait_for_run(true)?;
        ops.run("agent deactivate S0")?;
        wait_for_run(false)?;
        ops.run("agent reactivate S0")
    };
    let withdrawn = withdraw();
    kill_process(Pid::from_child(&run), Signal::CONT)?;
    withdrawn?;
    let output = run.wait_with_output()?;
    ensure!(
        output.status.success() && output.stdout == b"ran\n",
        "{output:?}"
    );
    Ok(())
}
