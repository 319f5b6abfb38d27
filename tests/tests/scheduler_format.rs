//! The format marker of `tepui-marathon` and `tepui-chronos`, with real processes.

use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustix::process::Signal;
use serde_json::{Value, json};
use tepui_tests::{
    cluster::{free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    masters::MultiMasterCluster,
    scheduler_process::SchedulerProcess,
};

/// The first format that neither scheduler reads.
const NEWER_FORMAT: &str = "4";
const FORMAT_ERROR: &str =
    "format version 4, but this binary supports up to version 3: run a release";

/// One master, and a scheduler that stores its records there.
struct Fixture {
    masters: MultiMasterCluster,
    /// The scheduler's framework name, and the prefix of its variables.
    name: &'static str,
    /// The route and body of a request that stores a record.
    create: (&'static str, Value),
}

impl Fixture {
    fn marathon() -> Result<Fixture> {
        Ok(Fixture {
            masters: MultiMasterCluster::start(1, &[])?,
            name: "marathon",
            create: ("/v2/groups", json!({"id": "/shop"})),
        })
    }

    fn chronos() -> Result<Fixture> {
        let job =
            json!({"name": "backup", "command": "true", "schedule": "R/2099-01-01T00:00:00Z/P1D"});
        Ok(Fixture {
            masters: MultiMasterCluster::start(1, &[])?,
            name: "chronos",
            create: ("/v1/scheduler/iso8601", job),
        })
    }

    fn start_scheduler(&self) -> Result<SchedulerProcess> {
        let (binary, masters) = (format!("tepui-{}", self.name), self.masters.addresses());
        SchedulerProcess::spawn(&binary, self.masters.dir(), &masters, free_port()?, &[])
    }

    /// Starts a scheduler and waits until it has stored a record as leader.
    fn start_leader(&self) -> Result<SchedulerProcess> {
        let leader = self.start_scheduler()?;
        self.wait_for_log("elected leader", 1)?;
        let (route, body) = &self.create;
        wait_for("a stored record", DEFAULT_TIMEOUT, || {
            leader.request("POST", route, body).map(Some)
        })?;
        Ok(leader)
    }

    fn wait_for_log(&self, text: &str, times: usize) -> Result<()> {
        let file = format!("tepui-{}.log", self.name);
        wait_for(text, DEFAULT_TIMEOUT, || {
            let log = std::fs::read_to_string(self.masters.dir().join(&file))?;
            Ok((log.matches(text).count() >= times).then_some(()))
        })
    }

    fn state_call(&self, call: &str, request: &Value) -> Result<Value> {
        let master = self.masters.address(self.masters.wait_for_leader()?);
        let (path, body) = (format!("/tepui/v1/state/{call}"), request.to_string());
        let headers = [("Content-Type", "application/json")];
        let response = http::send(master, "POST", &path, &headers, body.as_bytes())?;
        ensure!(response.status == 200, "{call}: {}", response.status);
        Ok(serde_json::from_slice(&response.body)?)
    }

    /// Returns the variables whose names continue with `prefix` after `NAME/`, with their versions.
    fn variables(&self, prefix: &str) -> Result<Value> {
        let request = json!({"prefix": format!("{}/{prefix}", self.name)});
        Ok(self.state_call("list", &request)?["variables"].take())
    }

    fn set_marker(&self, version: &str) -> Result<()> {
        let name = format!("{}/format", self.name);
        let request = json!({"name": name, "value": STANDARD.encode(version)});
        self.state_call("set", &request).map(drop)
    }

    fn active_frameworks(&self) -> Result<usize> {
        let master = self.masters.address(self.masters.wait_for_leader()?);
        let response = http::get(master, "/frameworks")?;
        let frameworks = response["frameworks"].as_array().into_iter().flatten();
        Ok(frameworks.filter(|it| it["active"] == true).count())
    }
}

fn newer_format_at_startup(fixture: &Fixture) -> Result<()> {
    fixture.set_marker(NEWER_FORMAT)?;
    let before = fixture.state_call("list", &json!({}))?;
    let _scheduler = fixture.start_scheduler()?;
    // The second rejection shows that the first attempt is over.
    fixture.wait_for_log(FORMAT_ERROR, 2)?;
    // Includes the revision of the state service, which any write or lease would raise.
    assert_eq!(fixture.state_call("list", &json!({}))?, before);
    assert_eq!(fixture.active_frameworks()?, 0);
    Ok(())
}

fn format_raised_while_on_standby(fixture: &Fixture) -> Result<()> {
    let leader = fixture.start_leader()?;
    let marker = fixture.variables("format")?;
    assert_eq!(marker[0]["value"], STANDARD.encode("1"));
    let standby = fixture.start_scheduler()?;
    wait_for("the standby", DEFAULT_TIMEOUT, || {
        let response = http::send(standby.address, "GET", "/ping", &[], b"")?;
        Ok((response.status == 200).then_some(()))
    })?;

    fixture.set_marker(NEWER_FORMAT)?;
    let stored = || -> Result<_> {
        let names = ["format", "framework", "rows/"];
        names.map(|it| fixture.variables(it)).into_iter().collect()
    };
    leader.signal(Signal::KILL)?;
    let before: Vec<Value> = stored()?;
    assert!(before.iter().all(|variables| variables[0].is_object()));
    fixture.wait_for_log(FORMAT_ERROR, 2)?;
    assert_eq!(stored()?, before);
    assert_eq!(fixture.active_frameworks()?, 0);

    // The process leads without a restart once the records are usable again.
    fixture.set_marker("1")?;
    wait_for("a subscription", DEFAULT_TIMEOUT, || {
        Ok((fixture.active_frameworks()? == 1).then_some(()))
    })
}

#[test]
fn marathon_writes_nothing_if_it_starts_on_a_newer_format() -> Result<()> {
    newer_format_at_startup(&Fixture::marathon()?)
}

#[test]
fn chronos_writes_nothing_if_it_starts_on_a_newer_format() -> Result<()> {
    newer_format_at_startup(&Fixture::chronos()?)
}

#[test]
fn marathon_standby_does_not_take_over_a_newer_format() -> Result<()> {
    format_raised_while_on_standby(&Fixture::marathon()?)
}

#[test]
fn chronos_standby_does_not_take_over_a_newer_format() -> Result<()> {
    format_raised_while_on_standby(&Fixture::chronos()?)
}
