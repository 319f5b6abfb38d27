//! A cluster for tests of who gets room. Framework `n` has connection `cn`.

use std::time::Duration;

use super::MasterHarness;
use serde_json::{Value, json};
use tepui_master_machine::config::{MachineConfig, RolePriority};
use tepui_master_machine::output::MasterOutput;
use tepui_model::id::AgentId;

pub struct RoomCluster {
    pub master: MasterHarness,
    agents: usize,
    frameworks: usize,
    tasks: usize,
}

impl RoomCluster {
    /// Starts agents of 4 CPUs. Role `prod` may preempt role `batch`.
    pub fn new(agents: usize) -> RoomCluster {
        RoomCluster::with_idle_offer_timeout(agents, 10)
    }

    pub fn with_idle_offer_timeout(agents: usize, seconds: u64) -> RoomCluster {
        let timeout = Duration::from_secs(seconds);
        RoomCluster::configured(agents, |config| config.idle_offer_timeout = timeout)
    }

    pub fn configured(agents: usize, configure: impl FnOnce(&mut MachineConfig)) -> RoomCluster {
        let mut master = MasterHarness::new();
        configure(&mut master.config);
        for (role, priority) in [("prod", 1), ("batch", 0)] {
            let setting = RolePriority {
                priority,
                preempts: priority == 1,
                preemptible: priority == 0,
                ..RolePriority::default()
            };
            master.config.preemption.roles.insert(role.into(), setting);
        }
        let _ = master.start_term();
        let mut cluster = RoomCluster {
            master,
            agents: 0,
            frameworks: 0,
            tasks: 0,
        };
        (0..agents).for_each(|_| cluster.add_agent());
        cluster
    }

    pub fn add_agent(&mut self) {
        let n = self.agents;
        self.agents += 1;
        self.run(&format!(
            "agent a{n} host=h{n} addr=127.0.0.1:600{n} boot=b{n} res=cpus:4"
        ));
        let link = self.master.connection(&format!("a{n}"));
        self.master.responsive_agents.insert(link);
    }

    /// Runs a command and the allocation that it triggers. Returns the command's output as text.
    pub fn run(&mut self, line: &str) -> String {
        let output: MasterOutput = self.master.run(line);
        self.master.advance(Duration::from_millis(30));
        format!("{output:?}")
    }

    pub fn wait(&mut self, seconds: u64) {
        self.master.advance(Duration::from_secs(seconds));
    }

    pub fn subscribe(&mut self, options: &str) -> usize {
        let n = self.frameworks;
        self.frameworks += 1;
        self.run(&format!("subscribe c{n} failover=600 {options}"));
        n
    }

    pub fn call(&mut self, framework: usize, call: &str, rest: &str) -> String {
        self.run(&format!("{call} c{framework} fw=m1-000{framework} {rest}"))
    }

    pub fn request(&mut self, framework: usize, workload: Value) -> String {
        self.call(framework, "request", &format!("workload={workload}"))
    }

    /// Changes the preemption settings of roles. Returns the output as text.
    pub fn set_preemption(&mut self, roles: Value) -> String {
        self.run(&format!("operator preemption {}", json!({"roles": roles})))
    }

    /// Launches tasks of one CPU on all of the framework's offers of an agent. They are numbered
    /// from `t0`.
    pub fn launch(&mut self, framework: usize, agent: usize, count: usize) {
        self.launch_with(framework, agent, &vec![""; count]);
    }

    /// Like [`Self::launch`], with further options for each task.
    pub fn launch_with(&mut self, framework: usize, agent: usize, options: &[&str]) {
        let offers = self.master.offers.values().filter(|it| {
            it.framework_id.as_str() == format!("m1-000{framework}")
                && it.agent_id == agent_id(agent)
        });
        let mut rest = Vec::from_iter(offers.map(|it| it.id.to_string())).join(",");
        assert!(
            !rest.is_empty(),
            "framework {framework} has no offer of agent {agent}"
        );
        rest += " refuse=0";
        for (task, options) in (self.tasks..).zip(options) {
            rest += &format!(" | launch t{task} cpus:1 agent=m1-S{agent} {options}");
        }
        self.tasks += options.len();
        self.call(framework, "accept", &rest);
    }

    /// Declines all of a framework's offers for an hour.
    pub fn decline(&mut self, framework: usize) {
        let own = self
            .master
            .offers
            .values()
            .filter(|it| it.framework_id.as_str() == format!("m1-000{framework}"));
        let ids = Vec::from_iter(own.map(|it| it.id.to_string())).join(",");
        self.call(framework, "decline", &format!("{ids} refuse=3600"));
    }

    /// Subscribes a framework and fills all agents with its tasks.
    pub fn fill(&mut self, options: &str) -> usize {
        let framework = self.subscribe(options);
        (0..self.agents).for_each(|it| self.launch(framework, it, 4));
        framework
    }

    /// Ends one of the tasks that [`Self::fill`] launched.
    pub fn end(&mut self, task: usize) -> String {
        self.run(&format!(
            "update a{} m1-0000/t{task} TASK_KILLED uuid={}",
            task / 4,
            task + 1
        ))
    }

    /// Returns the CPUs in a framework's outstanding offers.
    pub fn offered(&self, framework: usize) -> i64 {
        let offers = self.master.offers.values();
        let own = offers.filter(|it| it.framework_id.as_str() == format!("m1-000{framework}"));
        own.map(|it| it.resources.quantities().get("cpus").as_millis() / 1000)
            .sum()
    }

    /// Returns the numbers of the tasks that the master has told agents to kill.
    pub fn victims(&self) -> Vec<usize> {
        let is_victim = |n: &usize| {
            let task = self
                .master
                .replica
                .task(&"m1-0000".into(), &format!("t{n}").as_str().into());
            task.is_some_and(|it| it.kill_intended)
        };
        (0..self.tasks).filter(is_victim).collect()
    }
}

fn agent_id(agent: usize) -> AgentId {
    format!("m1-S{agent}").as_str().into()
}
