//! Golden tests: compares each of Tepui's HTTP responses with one recorded from a real Mesos.

use anyhow::Result;
use std::collections::BTreeMap;
use tepui_tests::{
    cluster::Cluster,
    golden::{self, KnownDifferences},
    scheduler::TestScheduler,
};

/// Flags of the recorded agent.
const AGENT: &[&str] = &[
    "--resources=cpus:8;mem:8192;disk:20000;ports:[31000-32000]",
    "--attributes=rack:r1;zone:z2;cores:8",
    "--containerizers=process",
];

/// IDs that appear in the recordings.
const MASTER_ID: &str = "2ac423c5-14ad-4a7f-ac56-8fdfb83fb39a";
const STREAM_ID: &str = "c4547a6c-d835-4101-a661-6efd589d08be";

/// Replays the exchanges in `files` and returns all unintended differences.
fn replay(
    cluster: &Cluster,
    files: &[&str],
    replacements: &BTreeMap<String, String>,
) -> Result<Vec<String>> {
    let differences = KnownDifferences::load()?;
    let mut findings = Vec::new();
    for file in files {
        for exchange in golden::load(file, replacements)? {
            // Subscriptions respond with a stream and are covered by the stream tests.
            let streams = exchange.response["headers"]["Mesos-Stream-Id"].is_string();
            if streams || exchange.response["records"].is_array() {
                continue;
            }
            let address = match exchange.server.as_str() {
                "agent" => match cluster.agents.first() {
                    Some(agent) => agent.address,
                    None => continue,
                },
                _ => cluster.master.address,
            };
            let response = golden::replay(&exchange, address)?;
            findings.extend(golden::check(&exchange, response.as_ref(), &differences));
        }
    }
    Ok(findings)
}

fn assert_no_differences(findings: &[String]) {
    assert!(
        findings.is_empty(),
        "{} differences from the recorded responses:\n{}",
        findings.len(),
        findings.join("\n")
    );
}

#[test]
fn master_without_agents_matches_recording() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let files = ["0-master-alone-master-v0", "0-master-alone-master-v1"];
    assert_no_differences(&replay(&cluster, &files, &BTreeMap::new())?);
    Ok(())
}

#[test]
fn master_with_one_agent_matches_recording() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let files = [
        "1-one-agent-master-v0",
        "1-one-agent-master-v1",
        "1-one-agent-agent-v0",
        "1-one-agent-agent-v1",
    ];
    assert_no_differences(&replay(&cluster, &files, &BTreeMap::new())?);
    Ok(())
}

#[test]
fn malformed_request_errors_match_recording() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let scheduler = TestScheduler::subscribe_default(cluster.master.address, "golden-fw")?;
    let agent_id = cluster_agent_id(&cluster)?;
    let replacements = BTreeMap::from([
        (format!("{MASTER_ID}-0000"), scheduler.framework_id.clone()),
        (format!("{MASTER_ID}-S0"), agent_id),
        (STREAM_ID.to_owned(), scheduler.stream_id.clone()),
    ]);
    assert_no_differences(&replay(&cluster, &["malformed"], &replacements)?);
    Ok(())
}

fn cluster_agent_id(cluster: &Cluster) -> Result<String> {
    let slaves = tepui_tests::http::get(cluster.master.address, "/slaves")?;
    let id = slaves["slaves"][0]["id"].as_str().unwrap_or_default();
    Ok(id.to_owned())
}
