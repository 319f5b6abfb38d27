//! A small cluster for tests: the agents `A` and `B`, and the framework `F`. Each task has 1 CPU and
//! 100 MB, and each container uses 0.25 CPUs and 10 MB.

use super::{ClusterSummary, ListKind, ListingTables, PageQuery, render_overview};
use crate::{
    agent_reports::AgentReports,
    view::{View, authorization::Approver},
};
use prost::Message;
use serde_json::Value;
use std::sync::Arc;
use tepui_master_machine::{
    input::ConnectionId,
    model::wire::{self, TaskState},
};
use tepui_protocol::link::{ContainerUsage, Measured, Usage};
use tepui_protocol::log::{self, operation::Kind};
use tepui_service::observability::system;
use tepui_state::ClusterState;

const AGENTS: [&str; 2] = ["A", "B"];

pub(super) fn parse_json(json: &str) -> Value {
    serde_json::from_str(json).unwrap()
}

/// A task, which by default has been running for five minutes.
#[derive(Clone)]
pub(super) struct TestTask {
    /// `#` stands for a unique number.
    id: String,
    name: String,
    agent: &'static str,
    executor: &'static str,
    version: &'static str,
    state: TaskState,
    healthy: Option<bool>,
    /// Seconds since the task entered its state, and from its launch until then.
    age: f64,
    lifetime: f64,
}

impl TestTask {
    pub(super) fn plain(name: &str, agent: &'static str) -> TestTask {
        TestTask {
            id: format!("{name}.#"),
            name: name.to_owned(),
            agent,
            executor: "",
            version: "v1",
            state: TaskState::TaskRunning,
            healthy: None,
            age: 300.0,
            lifetime: 1.0,
        }
    }

    pub(super) fn service(prefix: &str, agent: &'static str) -> TestTask {
        let id = format!("{prefix}.instance-7b1c0e52-1111-4222-8333-444455556666._app.#");
        TestTask {
            id,
            ..TestTask::plain("app", agent)
        }
    }

    pub(super) fn job(name: &str, agent: &'static str) -> TestTask {
        let id = format!("ct:#:0:{name}:");
        TestTask {
            id,
            ..TestTask::plain(&format!("ChronosTask:{name}"), agent)
        }
    }

    pub(super) fn named(self, name: &str) -> TestTask {
        TestTask {
            name: name.to_owned(),
            ..self
        }
    }

    pub(super) fn version(self, version: &'static str) -> TestTask {
        TestTask { version, ..self }
    }

    pub(super) fn in_executor(self, executor: &'static str) -> TestTask {
        TestTask { executor, ..self }
    }

    pub(super) fn lifetime(self, lifetime: f64) -> TestTask {
        TestTask { lifetime, ..self }
    }

    pub(super) fn unhealthy(self) -> TestTask {
        TestTask {
            healthy: Some(false),
            ..self
        }
    }

    pub(super) fn running_for(self, age: f64) -> TestTask {
        TestTask { age, ..self }
    }

    pub(super) fn failed(self, age: f64) -> TestTask {
        TestTask {
            state: TaskState::TaskFailed,
            age,
            ..self
        }
    }

    pub(super) fn finished(self, age: f64) -> TestTask {
        TestTask {
            state: TaskState::TaskFinished,
            age,
            ..self
        }
    }
}

pub(super) struct TestCluster {
    state: ClusterState,
    /// The agent and container of each task.
    containers: Vec<(&'static str, String)>,
}

impl TestCluster {
    pub(super) fn new() -> TestCluster {
        let mut cluster = TestCluster {
            state: ClusterState::new(),
            containers: Vec::new(),
        };
        for id in AGENTS {
            let info = wire::AgentInfo {
                hostname: format!("host-{id}"),
                ..Default::default()
            };
            let agent = Some(log::Agent {
                agent_id: id.into(),
                state: log::AgentState::Admitted as i32,
                info_payload: info.encode_to_vec().into(),
                ..Default::default()
            });
            cluster.apply(Kind::PutAgent(Box::new(log::PutAgent { agent })));
        }
        cluster.put_framework(log::Framework {
            framework_id: "F".into(),
            ..Default::default()
        });
        cluster
    }

    fn apply(&mut self, kind: Kind) {
        self.state
            .apply(&log::Operation { kind: Some(kind) })
            .unwrap();
    }

    pub(super) fn put_framework(&mut self, framework: log::Framework) {
        let framework = Some(framework);
        self.apply(Kind::PutFramework(Box::new(log::PutFramework {
            framework,
        })));
    }

    /// Adds a task and returns its ID.
    pub(super) fn add(&mut self, task: TestTask) -> String {
        let id = task.id.replace('#', &self.containers.len().to_string());
        let container = match task.executor {
            "" => id.clone(),
            executor => executor.to_owned(),
        };
        self.containers.push((task.agent, container.clone()));
        let variables = vec![wire::environment::Variable {
            name: "MARATHON_APP_VERSION".into(),
            value: Some(task.version.into()),
            ..Default::default()
        }];
        let info = wire::TaskInfo {
            command: Some(wire::CommandInfo {
                environment: Some(wire::Environment { variables }),
                ..Default::default()
            }),
            ..Default::default()
        };
        let resources = [("cpus", 1.0), ("mem", 100.0)].map(|(name, value)| wire::Resource {
            name: name.into(),
            scalar: Some(wire::value::Scalar { value }),
            ..Default::default()
        });
        let since = system::now() - task.age;
        let task = Some(log::Task {
            framework_id: "F".into(),
            task_id: id.clone(),
            name: task.name,
            agent_id: task.agent.into(),
            executor_id: task.executor.into(),
            container_id: container,
            state: task.state as i32,
            wall_launched: since - task.lifetime,
            statuses: vec![log::TaskStatus {
                state: task.state as i32,
                timestamp: since,
                healthy: task.healthy,
                ..Default::default()
            }],
            task_info_payload: info.encode_to_vec().into(),
            resources: resources.into(),
            ..Default::default()
        });
        self.apply(Kind::LaunchTask(Box::new(log::LaunchTask {
            task,
            ..Default::default()
        })));
        id
    }

    pub(super) fn tables(&self) -> ListingTables {
        let reports = AgentReports::default();
        for agent in AGENTS {
            let containers = self.containers.iter().filter(|(it, _)| *it == agent);
            let containers = containers.map(|(_, id)| ContainerUsage {
                container_id: id.clone(),
                measured: Some(Measured {
                    cpus: Some(0.25),
                    mem: Some(10 << 20),
                    ..Measured::default()
                }),
            });
            let usage = Usage {
                containers: containers.collect(),
                ..Default::default()
            };
            reports.on_agent_connected(&agent.into(), ConnectionId(1), Default::default());
            reports.record_usage(&agent.into(), ConnectionId(1), usage);
        }
        ListingTables::new(
            Arc::new(View::new(self.state.clone())),
            reports.snapshot(),
            None,
        )
    }

    pub(super) fn task_rows(&self, query: &str) -> Vec<Value> {
        let query = PageQuery::parse(Some(query)).unwrap();
        let page = ListKind::Tasks.build_page(&self.tables(), &Approver::default(), &query);
        page.unwrap()
            .rows
            .iter()
            .map(|it| parse_json(&it.json))
            .collect()
    }

    pub(super) fn overview(&self) -> Value {
        parse_json(&render_overview(
            &self.tables(),
            &Approver::default(),
            ClusterSummary::default(),
            1.0,
        ))
    }
}
