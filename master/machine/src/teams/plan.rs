//! What turning teams on, or changing one, would do to the accounts and the running work.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use serde_json::json;
use tepui_auth::acls::Action;
use tepui_auth::teams::{self, Component, Directory, Grants, Level};
use tepui_endpoints::balancer;
use tepui_model::id::Principal;
use tepui_model::truncate::{MAX_NAME, truncate_str};
use tepui_model::wire::{self, container_info::Type};
use tepui_state::TaskRecord;

use super::workloads::is_built_in;
use crate::machine::Machine;
use crate::tasks::statuses::is_terminal;

const AUTOSCALER_PREFIX: &str = "tepui/autoscaler/";
/// The most effects that are listed.
const MAX_EFFECTS: usize = 20;

/// The principals that only the I/O shell knows.
#[derive(Clone, Debug, Default)]
pub struct KnownAccounts {
    /// Those of `--credentials`.
    pub in_file: BTreeSet<String>,
    /// Those that have followed the whole endpoint table, as DNS servers do.
    pub table_followers: BTreeSet<String>,
}

/// Each effect on running work, with the objects that it concerns.
type Effects = BTreeMap<String, Vec<String>>;

impl Machine {
    /// Returns the grants that keep the caller and the running components working.
    fn proposed_grants(
        &self,
        caller: Option<&Principal>,
        known: &KnownAccounts,
    ) -> BTreeMap<String, Grants> {
        let agents = self.state.agents();
        let agents = agents.map(|(_, it)| (it.principal.as_str(), Component::Agent));
        let schedulers = self.framework_infos.iter();
        let schedulers =
            schedulers.filter(|(id, it)| self.is_framework_live(id) && is_built_in(it));
        let schedulers = schedulers.flat_map(|(_, it)| &it.principal);
        let schedulers = schedulers.map(|it| (it.as_str(), Component::Scheduler));
        let writers = |prefix, component| {
            let variables = self.state.variables_with_prefix(prefix);
            variables.map(move |it| (it.principal.as_str(), component))
        };
        let components = agents
            .chain(schedulers)
            .chain(writers(balancer::PREFIX, Component::Balancer))
            .chain(writers(AUTOSCALER_PREFIX, Component::Autoscaler));
        let mut grants: BTreeMap<&str, Grants> = BTreeMap::new();
        for (name, component) in components {
            grants.entry(name).or_default().components.insert(component);
        }
        if let Some(caller) = caller {
            grants.entry(caller.as_str()).or_default().cluster = Some(Level::Operator);
        }
        let directory = self.config.authorizer.directory();
        let followers = known.table_followers.iter();
        for name in followers.filter(|it| directory.grants(Some(it)).is_empty()) {
            let grants = grants.entry(name).or_default();
            if !grants.permit(teams::Need::Cluster(Level::Viewer), &Component::CLIENTS) {
                grants.components.insert(Component::Dns);
            }
        }
        let named = grants.into_iter();
        let named = named.filter(|it| !it.0.is_empty() && !directory.tokens.contains_key(it.0));
        named.map(|(name, it)| (name.to_owned(), it)).collect()
    }

    /// Returns the response of `/tepui/v1/teams/plan`.
    pub(crate) fn render_plan(&self, caller: Option<&Principal>, known: &KnownAccounts) -> String {
        let proposed = self.proposed_grants(caller, known);
        let mut next = Directory::clone(self.config.authorizer.directory());
        next.enforced = true;
        for (name, grants) in &proposed {
            next.users
                .entry(name.clone())
                .or_default()
                .grants
                .add(grants);
        }
        let frameworks = self.state.frameworks().map(|(_, it)| &it.principal);
        let names = known.in_file.iter().chain(next.users.keys());
        let names: BTreeSet<&String> = names.chain(&next.operators).chain(frameworks).collect();
        let accounts = names.into_iter().filter(|it| !it.is_empty());
        let accounts = accounts.map(|it| json!({"name": it, "grants": next.grants(Some(it))}));
        json!({
            "accounts": Vec::from_iter(accounts),
            "grants": proposed,
            "effects": self.new_effects(&next, None),
        })
        .to_string()
    }

    /// Describes the running work that `next` would refuse or change, and today's directory does not.
    /// With a `team`, only its tasks are examined.
    pub(super) fn new_effects(&self, next: &Directory, team: Option<&str>) -> Vec<String> {
        let today = self.effects(self.config.authorizer.directory(), team);
        let mut effects = self.effects(next, team);
        effects.retain(|effect, _| !today.contains_key(effect));
        let lines = effects.iter().take(MAX_EFFECTS).map(|(effect, objects)| {
            let first = truncate_str(&objects[0], MAX_NAME);
            match objects.len() - 1 {
                0 => format!("{first}: {effect}"),
                others => format!("{first} and {others} more: {effect}"),
            }
        });
        let rest = effects.len().checked_sub(MAX_EFFECTS).filter(|it| *it > 0);
        lines
            .chain(rest.map(|it| format!("and {it} more")))
            .collect()
    }

    fn effects(&self, directory: &Directory, team: Option<&str>) -> Effects {
        let mut effects = Effects::new();
        if !directory.enforced {
            return effects;
        }
        let mut add = |effect, object| effects.entry(effect).or_default().push(object);
        for (name, task) in self.tasks_of_teams(directory, team) {
            if let Some(effect) = self.effect_on_task(directory, name, task) {
                add(effect, format!("task {}", task.task_id));
            }
        }
        if team.is_some() {
            return effects;
        }
        let rules = (self.config.authorizer).with_directory(directory.clone().into());
        for (id, info) in &self.framework_infos {
            let (principal, action) = (info.principal.as_ref(), Action::RegisterFrameworks);
            let mut roles = info.roles.iter();
            let decision =
                roles.try_for_each(|it| rules.authorize(principal, action, Some(it.as_str())));
            if let Err(denial) = decision
                && self.is_framework_live(id)
            {
                let effect = format!("loses its subscription, and may lose its tasks: {denial}");
                add(effect, format!("framework {}", info.name));
            }
        }
        for (id, agent) in self.state.agents() {
            let principal = Principal::from(agent.principal.as_str());
            if let Err(denial) = rules.authorize(Some(&principal), Action::RegisterAgents, None)
                && !agent.principal.is_empty()
            {
                add(
                    format!("cannot register again: {denial}"),
                    format!("agent {id}"),
                );
            }
        }
        effects
    }

    fn effect_on_task(
        &self,
        directory: &Directory,
        name: &str,
        task: &TaskRecord,
    ) -> Option<String> {
        let info = wire::TaskInfo::decode(task.info_payload()).ok()?;
        let executor = (self.state).executor(
            &task.framework_id,
            &task.agent_id,
            &task.executor_id().into(),
        );
        let executor = executor.map(|it| wire::ExecutorInfo::decode(&it.executor_info_payload[..]));
        let executor = executor.and_then(Result::ok);
        let team = directory.rules_for_job(&directory.teams[name], &info);
        if let Err(reason) = team.check_task(name, &info, executor.as_ref()) {
            return Some(format!("cannot be launched again: {reason}"));
        }
        let command = (info.command.as_ref()).or_else(|| executor.as_ref()?.command.as_ref());
        let is_docker = (info.container.as_ref()).is_some_and(|it| it.r#type() == Type::Docker);
        (command?.user().is_empty() && !is_docker)
            .then(|| format!("runs as {} after its next launch", teams::unix_user(name)))
    }

    /// Returns the unfinished tasks in the roles of all teams, or of one, each with its team.
    pub(super) fn tasks_of_teams<'a>(
        &'a self,
        directory: &'a Directory,
        only: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a str, &'a TaskRecord)> {
        let frameworks = self.state.frameworks();
        let tasks = frameworks.flat_map(|(id, _)| self.state.tasks_of_framework(id));
        tasks.filter_map(move |(_, task)| {
            let team = directory.team_of_role(task.role())?;
            let is_wanted = only.is_none_or(|it| it == team) && !is_terminal(task.state);
            is_wanted.then_some((team, &**task))
        })
    }
}
