//! Tests of the requests that bring Consul's catalog up to date.

use super::*;
use crate::{
    fixtures::{app, table, task},
    options::parse,
};
use serde_json::json;
use tepui_endpoints::Task;

/// A reconciler and a model of Consul.
struct World {
    options: Options,
    reconciler: Reconciler,
    table: Table,
    nodes: Nodes,
    entries: BTreeMap<(Place, Arc<str>), Found>,
    /// The addresses of agents that refuse connections.
    closed: Vec<&'static str>,
    /// The writes since the last call of `settle`.
    writes: Vec<Write>,
}

impl World {
    /// Creates the agents `n1`, a server, and `n2`, and the app `/a`.
    fn new(labels: serde_json::Value) -> World {
        let node = |number: u8| Node {
            address: format!("10.0.0.{number}"),
            kind: NodeKind::Alive,
            is_server: number == 1,
            is_local: number == 1,
            ..Node::default()
        };
        let mut table = table();
        table.put_service(app("/a", labels));
        World {
            options: parse("--formats mesos"),
            reconciler: Reconciler::default(),
            table,
            nodes: [("n1".into(), node(1)), ("n2".into(), node(2))].into(),
            entries: BTreeMap::new(),
            closed: Vec::new(),
            writes: Vec::new(),
        }
    }

    fn add(&mut self, id: &str, host: u8, port: u16) {
        let host = format!("10.0.0.{host}");
        self.table
            .put_task(task(&self.table.services["/a"], id, &host, port));
    }

    fn remove(&mut self, id: &str) {
        self.table.tasks.remove(&("/a".into(), id.into()));
    }

    fn jobs(&mut self) -> Vec<Job> {
        self.reconciler.set_table(&self.options, self.table.clone());
        self.reconciler.jobs(&self.options)
    }

    fn run(&mut self, job: Job) -> Outcome {
        match job {
            Job::Read(place) => {
                let entries = self.entries.iter().filter(|it| it.0.0 == place);
                let listing = entries.map(|it| (it.0.1.clone(), *it.1)).collect();
                Outcome::Read(place, Ok(listing))
            }
            Job::Probe(name, address) => {
                if self.closed.contains(&address.as_str()) {
                    Outcome::Probe(name, Err(Failure::NoResponse(address)))
                } else {
                    Outcome::Probe(name, Ok(()))
                }
            }
            Job::Write(write) => {
                let key = (write.place.clone(), write.id.clone());
                let found = write.entry.as_ref().map(|it| Found::Ours(it.fingerprint()));
                self.entries.remove(&key);
                self.entries.extend(found.map(|it| (key, it)));
                self.writes.push(write.clone());
                Outcome::Write(write, Ok(found))
            }
            Job::RemoveNode(name) => {
                self.nodes.remove(&name);
                Outcome::RemoveNode(name, Ok(()))
            }
        }
    }

    /// Runs all jobs, and returns the places that have entries.
    fn settle(&mut self) -> Vec<String> {
        self.writes.clear();
        self.reconciler.set_nodes(Some(self.nodes.clone()));
        let mut jobs = self.jobs();
        while let Some(job) = jobs.pop() {
            let outcome = self.run(job);
            self.reconciler.finish(outcome);
            jobs.extend(self.jobs());
        }
        self.entries.keys().map(|it| it.0.to_string()).collect()
    }
}

#[test]
fn entries_go_to_their_hosts_agent_or_an_external_node_and_survive_a_restart() {
    let mut world = World::new(json!({}));
    (1..=3).for_each(|it| world.add(&format!("t{it}"), it, 31000));
    assert_eq!(
        world.settle(),
        ["node n1", "node n2", "node tepui-10-0-0-3"]
    );
    world.reconciler = Reconciler::default();
    world.settle();
    assert_eq!(world.writes, []);
}

#[test]
fn the_server_runs_the_checks_of_hosts_without_an_agent() {
    let mut world = World::new(json!({"check_tcp": "{host}:{port}"}));
    world.add("t", 3, 31000);
    assert_eq!(world.settle(), ["node n1"]);
}

#[test]
fn an_unreachable_agent_is_replaced_until_it_responds() {
    let mut world = World::new(json!({}));
    world.closed.push("10.0.0.2");
    world.add("t", 2, 31000);
    assert_eq!(world.settle(), ["node tepui-10-0-0-2"]);
    let owner = Some("cluster-1".to_owned());
    world.nodes.insert(
        "tepui-10-0-0-2".into(),
        Node {
            owner,
            ..Node::default()
        },
    );
    world.reconciler = Reconciler::default();
    world.settle();
    assert_eq!(world.writes, []);

    world.closed.clear();
    for _ in 0..2 {
        world.reconciler.refresh();
        assert_eq!(world.settle(), ["node n2"]);
    }
    assert_eq!(world.nodes.len(), 2);
}

#[test]
fn a_dead_hosts_entries_are_removed_through_the_catalog_and_foreign_ones_stay() {
    let mut world = World::new(json!({}));
    world
        .entries
        .insert((Place::Node("n2".into()), "other".into()), Found::Foreign);
    world.add("t", 2, 31000);
    assert_eq!(world.settle().len(), 2);
    world.nodes.get_mut("n2").unwrap().kind = NodeKind::Failed;
    world.remove("t");
    assert_eq!(world.settle(), ["node n2"]);
    assert!(matches!(
        world.writes[..],
        [Write {
            via: Via::Cluster,
            entry: None,
            ..
        }]
    ));
}

#[test]
fn a_silent_agent_and_a_refused_entry_delay_nothing_else() {
    let mut world = World::new(json!({}));
    world.add("first", 2, 30000);
    world.settle();
    (0..500).for_each(|it| world.add(&format!("t{it}"), 2, 31000 + it));
    assert_eq!(world.jobs().len(), MAX_WRITES_PER_PLACE);

    world.add("bad", 1, 1);
    let Some(Job::Write(bad)) = world.jobs().pop() else {
        panic!("no write")
    };
    let refusal = Err(Failure::Refused(String::new()));
    world
        .reconciler
        .finish(Outcome::Write(bad.clone(), refusal));
    world.add("good", 1, 2);
    assert!(matches!(&world.jobs()[..], [Job::Write(it)] if it.id.ends_with(":2")));
    world.reconciler.set_nodes(Some(world.nodes.clone()));
    assert_eq!(world.jobs(), [Job::Write(bad)]);
}

#[test]
fn a_shared_id_stays_until_its_last_task_ends() {
    let mut world = World::new(json!({}));
    world.add("old", 1, 31000);
    world.settle();
    world.add("new", 1, 31000);
    world.remove("old");
    assert_eq!(world.settle(), ["node n1"]);
    // A failover changes every row, but no entry.
    let new = Task::clone(world.table.tasks.values().next().unwrap());
    world.table.put_task(Task { since: 7, ..new });
    assert_eq!((world.jobs(), world.writes.len()), (Vec::new(), 0));
    world.remove("new");
    assert!(world.settle().is_empty());
}

#[test]
fn a_read_does_not_undo_a_later_write() {
    let mut world = World::new(json!({}));
    world.settle();
    world.reconciler.refresh();
    let reads: Vec<_> = world.jobs().into_iter().map(|it| world.run(it)).collect();
    world.add("t", 1, 31000);
    assert_eq!(world.settle(), ["node n1"]);
    reads.into_iter().for_each(|it| world.reconciler.finish(it));
    world.remove("t");
    assert!(world.settle().is_empty());
}
