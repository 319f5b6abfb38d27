//! Teams and networks move from variables into records when the cluster version is raised.

use crate::support::MasterHarness;
use prost::Message as _;
use tepui_master_machine::teams::DirectoryReader;
use tepui_state::DIRECTORY_RECORDS_VERSION;
use tepui_state::master_variables::{NETWORKS, OWNER, TEAMS};

/// Returns the number of bytes that are logged.
fn create_team(master: &mut MasterHarness, name: &str) -> usize {
    let output = master.run(&format!(
        r#"operator teams {{"create_team":{{"name":"{name}"}}}}"#
    ));
    assert!(
        DirectoryReader::read(&master.replica)
            .teams
            .contains_key(name),
        "{output:?}"
    );
    output
        .operations
        .iter()
        .map(|operation| operation.encoded_len())
        .sum()
}

fn networks_of_next_leader(master: &mut MasterHarness) -> String {
    let _ = master.start_term();
    let output = master.run("operator get-networks");
    format!("{:?}", output.messages[0].message)
}

#[test]
fn raising_the_version_moves_the_directory_into_records() {
    let mut master = MasterHarness::new();
    master.replica = master
        .replica
        .with_supported_version(DIRECTORY_RECORDS_VERSION - 1);
    let _ = master.start_term();
    for number in 0..50 {
        create_team(&mut master, &format!("team{number}"));
    }
    let _ = master.run(r#"operator networks {"create":{"name":"back","subnet":"10.90.0.0/16"}}"#);
    let has_variables = |master: &MasterHarness| {
        [TEAMS, NETWORKS].map(|name| master.replica.variable(OWNER, name).is_some())
    };
    assert_eq!(has_variables(&master), [true; 2]);

    master.replica = master
        .replica
        .with_supported_version(DIRECTORY_RECORDS_VERSION);
    let networks = networks_of_next_leader(&mut master);
    assert!(networks.contains("10.90.0.0/16"), "{networks}");
    let mut directory = DirectoryReader::read(&master.replica);
    assert!(directory.teams.values().all(|team| team.first_id.is_none()));
    directory.store_first_ids();
    assert_eq!(master.replica.directory().bytes(), 0);

    let _ = master.run(&format!("operator upgrade {DIRECTORY_RECORDS_VERSION}"));
    assert_eq!(has_variables(&master), [false; 2]);
    assert_eq!(DirectoryReader::read(&master.replica), directory);
    assert_eq!(networks_of_next_leader(&mut master), networks);
    let logged = create_team(&mut master, "last");
    assert!(logged < 200, "one team took {logged} bytes");
}

#[test]
fn a_network_gets_its_own_port_only_once_no_master_would_drop_it() {
    let mut master = MasterHarness::new();
    let supports = |master: &mut MasterHarness, version| {
        master.replica = master.replica.clone().with_supported_version(version);
        let _ = master.start_term();
    };
    let create =
        r#"operator networks {"create":{"name":"back","subnet":"10.90.0.0/16","port":8472}}"#;
    supports(&mut master, DIRECTORY_RECORDS_VERSION - 1);
    let refusal = format!("{:?}", master.run(create).messages);
    assert!(refusal.contains("port: needs cluster version"), "{refusal}");
    supports(&mut master, DIRECTORY_RECORDS_VERSION);
    let _ = master.run(&format!("operator upgrade {DIRECTORY_RECORDS_VERSION}"));
    let _ = master.run(create);
    assert!(networks_of_next_leader(&mut master).contains("8472"));
}
