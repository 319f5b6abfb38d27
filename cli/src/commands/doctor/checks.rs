//! Finds the problems in a survey: the masters' alerts, their rules applied to every server, and what
//! only a comparison of servers shows.

use super::survey::Survey;
use crate::commands::{network, rows};
use serde_json::Value;
use std::collections::BTreeSet;
use tepui_operator_api::text;
use tepui_service::observability::{
    alert::{Alert, AlertKind},
    health,
};

pub(super) fn find_all(survey: &Survey) -> Vec<Alert> {
    let mut found = Vec::new();
    found.extend(quorum(survey));
    found.extend(versions(survey));
    found.extend(servers(survey));
    found.extend(rows(&survey.hosts, "findings").iter().map(host_alert));
    found.extend(backups(survey));
    found.extend(names(survey));
    found.extend(
        survey
            .open_resolvers
            .iter()
            .map(super::open_resolvers::finding),
    );
    found.extend(balancers(survey));
    found.extend(networks(survey));
    let known: BTreeSet<String> = found.iter().map(|alert| alert.text.clone()).collect();
    let alerts = survey.alerts.iter();
    found.extend(alerts.filter(|alert| !known.contains(&alert.text)).cloned());
    found
}

fn host_alert(finding: &Value) -> Alert {
    let kind = AlertKind::from(text(finding, "check").to_owned());
    let (problem, remedy) = (text(finding, "problem").to_owned(), text(finding, "remedy"));
    if finding["error"] == true {
        Alert::error(kind, problem, remedy)
    } else {
        Alert::warning(kind, problem, remedy)
    }
}

fn quorum(survey: &Survey) -> Option<Alert> {
    let voters = Vec::from_iter(
        rows(&survey.members, "masters")
            .iter()
            .filter(|it| it["votes"] == true),
    );
    if !survey.has_leader() {
        let missing = voters.iter().filter(|it| it["connected"] != true);
        let missing = Vec::from_iter(missing.map(|it| text(it, "address"))).join(", ");
        let problem = format!("the cluster has no leader; unreachable masters: {missing}");
        let remedy = "start a majority of the masters; if they are lost for good, run `tepui master recover` on a survivor";
        return Some(Alert::error(AlertKind::Quorum, problem, remedy));
    }
    let problem = match voters.len() {
        1 => "the only master's failure would stop the cluster".to_owned(),
        count if count % 2 == 0 => format!(
            "{count} masters survive no more failures than {}",
            count - 1
        ),
        _ => return None,
    };
    Some(Alert::warning(
        AlertKind::Quorum,
        problem,
        "run three or five masters",
    ))
}

fn versions(survey: &Survey) -> Option<Alert> {
    let masters = rows(&survey.members, "masters")
        .iter()
        .map(|it| text(it, "version"));
    let agents = survey.overview["versions"]
        .as_object()
        .into_iter()
        .flatten();
    let all: BTreeSet<&str> = masters.chain(agents.map(|it| &**it.0)).collect();
    let all = Vec::from_iter(all.into_iter().filter(|it| !it.is_empty()));
    (all.len() > 1).then(|| {
        let problem = format!("masters and agents run different releases: {}", all.join(", "));
        let remedy = "finish the upgrade; `tepui master list` and `tepui agent list --columns host,version` show each one's";
        Alert::warning(AlertKind::Versions, problem, remedy)
    })
}

fn servers(survey: &Survey) -> Vec<Alert> {
    let leader = rows(&survey.members, "masters")
        .iter()
        .find(|it| it["role"] == "leader");
    let leader = survey
        .servers
        .iter()
        .find(|it| leader.is_some_and(|row| row["address"] == it.address));
    let mut found = Vec::new();
    for server in &survey.servers {
        let subject = server.subject();
        match &server.metrics {
            Ok(metrics) => found.extend(health::findings(&subject, metrics)),
            Err(error) => found.push(Alert::warning(
                if server.id.is_some() { AlertKind::Agents } else { AlertKind::Quorum },
                format!("cannot read the metrics of {subject}, so it was not checked: {error}"),
                "check that it runs, that its certificate is valid, and that you may view the cluster",
            )),
        }
        if let Some((own, leaders)) = server.clock.zip(leader.and_then(|it| it.clock)) {
            // Only what the time of the requests cannot explain.
            let ahead = (own.0 - leaders.1).max(0.0) + (own.1 - leaders.0).min(0.0);
            found.extend(health::clock_alert(&subject, ahead));
        }
    }
    found
}

fn backups(survey: &Survey) -> Option<Alert> {
    let metrics = survey
        .servers
        .iter()
        .filter_map(|it| it.metrics.as_ref().ok());
    let intervals = Vec::from_iter(metrics.filter_map(|it| it.get(health::BACKUP_INTERVAL)));
    (!intervals.is_empty() && intervals.iter().all(|it| **it == 0.0)).then(|| {
        let problem = "no master takes scheduled backups".to_owned();
        Alert::warning(
            AlertKind::Backups,
            problem,
            "start the masters with --backup_dir",
        )
    })
}

fn names(survey: &Survey) -> impl Iterator<Item = Alert> {
    let unresolved = survey.unresolved.iter().map(|name| {
        let problem = format!("the host name {name} does not resolve here");
        Alert::warning(
            AlertKind::Names,
            problem,
            "add it to DNS, or give its server another --hostname",
        )
    });
    unresolved.chain(survey.silent_dns.iter().map(|address| {
        let problem = format!("the DNS server at {address} does not respond on port 53");
        Alert::warning(
            AlertKind::Names,
            problem,
            "see `journalctl -u tepui-dns` there, and check firewalls",
        )
    }))
}

fn balancers(survey: &Survey) -> Vec<Alert> {
    let balancers = rows(&survey.routes, "balancers");
    let failing = balancers
        .iter()
        .filter(|it| it["errors"].as_u64() > Some(0));
    let mut found = Vec::from_iter(failing.map(|it| {
        let problem = format!(
            "load balancer {} refuses the routes of {} services",
            text(it, "name"),
            it["errors"]
        );
        Alert::error(
            AlertKind::Balancers,
            problem,
            "the console's Routes page and `tepui service endpoints` give the reasons",
        )
    }));
    let routed = rows(&survey.routes, "routes").iter();
    let routed = routed
        .filter(|it| !rows(it, "balancers").is_empty())
        .count();
    if balancers.is_empty() && routed > 0 {
        let problem = format!("{routed} services have routes, but no load balancer runs");
        found.push(Alert::error(
            AlertKind::Balancers,
            problem,
            "start `tepui lb`, or the unit tepui-lb",
        ));
    }
    found
}

fn networks(survey: &Survey) -> impl Iterator<Item = Alert> {
    let networks = rows(&survey.networks, "networks");
    networks.iter().filter_map(|it| {
        let (name, reason) = (text(it, "name"), it["problem"].as_str()?);
        let problem = format!(
            "the network {name} is ready on {}: {reason}",
            network::ready_agents(it)
        );
        Some(Alert::warning(
            AlertKind::Networks,
            problem,
            "`tepui network show` names the agents",
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::{super::survey::Server, *};
    use serde_json::json;

    fn master(address: &str, clock: (f64, f64), metrics: &[(&str, f64)]) -> Server {
        Server {
            kind: "master",
            address: address.into(),
            host_name: None,
            id: None,
            metrics: Ok(metrics.iter().map(|it| (it.0.to_owned(), it.1)).collect()),
            clock: Some(clock),
        }
    }

    #[test]
    fn each_problem_is_found_once_and_has_a_remedy() {
        let member = |address, role, version| json!({"address": address, "role": role, "version": version, "votes": true});
        let members = [member("a", "leader", "1"), member("b", "voter", "2")];
        let leader = master("a", (0.0, 1.0), &[(health::BACKUP_FAILED, 1.0)]);
        let alert = health::findings("master a", leader.metrics.as_ref().unwrap()).remove(0);
        let survey = Survey {
            members: json!({"leader": 1, "masters": members}),
            servers: vec![
                leader,
                master("b", (-41.0, -40.0), &[]),
                master("slow", (0.0, 30.0), &[]),
            ],
            alerts: vec![
                alert,
                Alert::error(AlertKind::Disks, "h is full".into(), "free it"),
            ],
            routes: json!({"routes": [{"balancers": ["external"]}]}),
            unresolved: vec!["h".into()],
            ..Survey::default()
        };
        let found = find_all(&survey);
        assert!(found.iter().all(|it| !it.remedy.is_empty()));
        let checks = Vec::from_iter(found.iter().map(|it| it.kind.name())).join(",");
        assert_eq!(
            checks,
            "quorum,versions,backups,clocks,names,balancers,disks"
        );
        assert_eq!(
            found[3].problem,
            "the clock of master b is 40 s behind the leader's"
        );
    }
}
