//! A team's own framework takes no name of another team.

use super::site::{Client, Site};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tepui_tests::{
    cluster::wait_for,
    http::DEFAULT_TIMEOUT,
    scheduler::{TestScheduler, command_task, scalar_amount},
};

const INSTANCE: &str = "instance-7b1c0e52-1111-4222-8333-444455556666";

fn subscribe(client: &Client, info: Value) -> Result<TestScheduler> {
    TestScheduler::subscribe_as(client.address, info, client.authorization().as_deref())
}

fn name_of(site: &Site, framework: &TestScheduler) -> Result<Value> {
    let all = site.ops.get("/frameworks")?.json()?;
    let mut all = all["frameworks"].as_array().into_iter().flatten();
    let own = all.find(|row| row["id"] == framework.framework_id);
    Ok(own.context("the framework is not listed")?["name"].clone())
}

#[test]
fn a_framework_whose_zone_is_taken_gets_one_below_its_teams() -> Result<()> {
    let site = Site::start()?;
    let (shop, lab) = site.enable_teams()?;
    let info = |name: &str, role: &str| json!({"user": "x", "name": name, "role": role});
    let first = subscribe(&shop, info("spark", "shop"))?;
    let second = subscribe(&shop, info("spark", "shop/batch"))?;
    ensure!(name_of(&site, &first)? == "spark" && name_of(&site, &second)? == "spark");
    for (asked, given) in [
        ("spark", "spark.lab"),
        ("driver.Spark", "driver.Spark.lab"),
        ("all", "all.lab"),
        ("x.slave", "x.slave.lab"),
        ("svc", "svc.lab"),
        ("flink.shop", "flink.shop.lab"),
        ("spark.lab", "spark.lab"),
        ("flink", "flink"),
    ] {
        let name = name_of(&site, &subscribe(&lab, info(asked, "lab"))?)?;
        ensure!(name == given, "{asked} became {name}");
    }

    // It keeps its name through a failover, even if the zone has become free.
    let mut lasting = info("spark", "lab");
    lasting["failover_timeout"] = 600.into();
    lasting["id"] = json!({"value": subscribe(&lab, lasting.clone())?.framework_id});
    for framework in [first, second] {
        framework.call_expecting_accepted(json!({"type": "TEARDOWN"}))?;
    }
    ensure!(name_of(&site, &subscribe(&lab, lasting)?)? == "spark.lab");
    Ok(())
}

#[test]
fn a_framework_cannot_pose_as_another_teams_service_or_job() -> Result<()> {
    let site = Site::start()?;
    let (_, lab) = site.enable_teams()?;
    let info = json!({"user": "x", "name": "own", "role": "lab", "principal": "lab/ci"});
    let mut framework = subscribe(&lab, info)?;
    let labeled = |service: &str| json!({"labels": [{"key": "tepui.service", "value": service}]});
    let version = json!({"variables": [{"name": "MARATHON_APP_VERSION", "value": "v1"}]});
    for (team, state) in [("shop", "TASK_ERROR"), ("lab", "TASK_FINISHED")] {
        let instance = format!("{team}_web.{INSTANCE}._app.1");
        for (id, field, value) in [
            (instance, "name", json!("web")),
            (format!("a-{team}"), "name", json!(format!("/{team}/web"))),
            (
                format!("b-{team}"),
                "name",
                json!(format!("ChronosTask:{team}.report")),
            ),
            (
                format!("c-{team}"),
                "labels",
                labeled(&format!("{team}/web")),
            ),
        ] {
            let offer = framework.wait_for_offer(|_| true)?;
            let mut task = command_task(&id, &offer, 0.1, 32.0, "true");
            task["command"]["environment"] = version.clone();
            task[field] = value;
            framework.launch(&offer, vec![task])?;
            let status = framework.wait_for_state(&id, state)?;
            let is_refused = status["message"].to_string().contains("of team 'shop'");
            ensure!(is_refused == (team == "shop"), "{status}");
        }
    }

    for team in ["shop", "lab"] {
        let offer = framework.wait_for_offer(|offer| scalar_amount(offer, "disk") >= 10.0)?;
        let label = json!({"key": "instance_id", "value": format!("{team}_db.{INSTANCE}")});
        let disk = json!({
            "name": "disk",
            "type": "SCALAR",
            "scalar": {"value": 10},
            "role": "lab",
            "reservation": {"principal": "lab/ci", "labels": {"labels": [label]}},
        });
        let reserve = json!({"type": "RESERVE", "reserve": {"resources": [disk]}});
        let accept = json!({
            "offer_ids": [offer["id"]],
            "operations": [reserve],
            "filters": {"refuse_seconds": 0},
        });
        framework.call_expecting_accepted(json!({"type": "ACCEPT", "accept": accept}))?;
    }
    let agents = wait_for("the team's own reservation", DEFAULT_TIMEOUT, || {
        let agents = site.ops.get("/slaves")?.text();
        Ok(agents.contains("lab_db").then_some(agents))
    })?;
    ensure!(!agents.contains("shop_db"), "{agents}");
    Ok(())
}
