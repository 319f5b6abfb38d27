//! What the tasks of a team may use.

use super::team_of_unix_user;
use crate::privileged::find_privileged_task_setting_outside;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, path::Path};
use tepui_model::{
    truncate::{MAX_NAME, truncate_str},
    wire::{CommandInfo, ContainerInfo, ExecutorInfo, TaskInfo, volume::Source},
};

/// The default network of bridged containers, which all teams share like the host's.
const SHARED_BRIDGE: &str = "mesos-bridge";
/// Every agent has a copy of each team's directories.
const MAX_DIRECTORY_BYTES: usize = 1024;
/// The balancer's labels, after `HAPROXY_` and a port's index, that affect only their own service.
/// The others open ports, read the balancer's files or become its configuration.
const SAFE_BALANCER_LABELS: [&str; 21] = [
    "AUTH",
    "BACKEND_HEALTHCHECK_PORT_INDEX",
    "BACKEND_HTTP2",
    "BACKEND_NETWORK_ALLOWED_ACL",
    "BACKEND_WEIGHT",
    "BALANCE",
    "DEPLOYMENT_ALT_PORT",
    "DEPLOYMENT_COLOUR",
    "DEPLOYMENT_NEW_INSTANCES",
    "DEPLOYMENT_STARTED_AT",
    "DEPLOYMENT_TARGET_INSTANCES",
    "ENABLED",
    "GROUP",
    "HTTP_BACKEND_PROXYPASS_PATH",
    "HTTP_BACKEND_REDIR",
    "HTTP_BACKEND_REVPROXY_PATH",
    "MODE",
    "PATH",
    "REDIRECT_TO_HTTPS",
    "STICKY",
    "USE_HSTS",
];

/// What an operator has allowed a team beyond what carries its name. Its quota, weight and priority
/// are those of its role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Team {
    /// The host names that it may route. `*.example.org` stands for all names below that one.
    pub hosts: BTreeSet<String>,
    /// Other Unix users that its tasks may run as.
    pub users: BTreeSet<String>,
    /// Other container networks that they may join.
    pub networks: BTreeSet<String>,
    /// Other external volumes that they may mount.
    pub volumes: BTreeSet<String>,
    /// Whether they may do what amounts to root on a host or a balancer.
    pub root: bool,
    /// The directories of the hosts that their images may mount, with all that is below them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub directories: BTreeSet<String>,
    /// The start of the team's range of user and group IDs on the hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_id: Option<u32>,
}

impl Team {
    /// Returns whether the tasks of the team `name` may run as `user`.
    pub fn allows_user(&self, name: &str, user: &str) -> bool {
        self.root || team_of_unix_user(user) == Some(name) || self.users.contains(user)
    }

    /// Returns whether the tasks of the team `name` may join `network`.
    pub fn allows_network(&self, name: &str, network: &str) -> bool {
        self.root
            || is_named_after(name, network)
            || self.networks.contains(network)
            || network == SHARED_BRIDGE
    }

    /// Checks a value for [`Team::directories`].
    ///
    /// # Errors
    /// It is not the plain, absolute path of a directory below the root.
    pub fn check_directory(path: &str) -> Result<(), String> {
        let is_name = |part: &str| !matches!(part, "" | "." | "..") && !part.contains('\0');
        let below_root = path.strip_prefix('/');
        let is_plain = below_root.is_some_and(|rest| {
            let rest = rest.strip_suffix('/').unwrap_or(rest);
            rest.split('/').all(is_name)
        });
        if is_plain && path.len() <= MAX_DIRECTORY_BYTES {
            return Ok(());
        }
        Err(format!(
            "directories: '{}' is invalid: expected an absolute path such as /srv/shop, without \
             '..', of at most {MAX_DIRECTORY_BYTES} bytes",
            truncate_str(path, MAX_NAME)
        ))
    }

    /// Returns the outermost of its directories that has `path`. The team may be able to replace
    /// anything below that one with a link, even another of its directories.
    pub fn directory_of(&self, path: &str) -> Option<&Path> {
        if path.split('/').any(|part| part == "..") {
            return None;
        }
        // The shim compares bytes too, so another spelling of the directory must not pass.
        let has_path = |directory: &&String| {
            let rest = path.strip_prefix(directory.trim_end_matches('/'));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        // A directory sorts before those below it.
        self.directories.iter().find(has_path).map(Path::new)
    }

    /// Describes the first setting of a task that amounts to root, apart from the team's directories.
    pub fn find_privileged_setting(
        &self,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
    ) -> Option<String> {
        let is_given = |path: &str| self.directory_of(path).is_some();
        find_privileged_task_setting_outside(task, executor, &is_given)
    }

    /// Checks a task of the team `name`. A command without a user gets the team's, and passes.
    /// `executor` is that of the task's group.
    ///
    /// # Errors
    /// Names what the team may not use, and the command that allows it.
    pub fn check_task(
        &self,
        name: &str,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
    ) -> Result<(), String> {
        let executor = task.executor.as_ref().or(executor);
        let labels = task.labels.iter();
        let ports = task.discovery.iter().flat_map(|it| &it.ports);
        let port_labels = ports.flat_map(|it| &it.ports).flat_map(|it| &it.labels);
        let executor_labels = executor.and_then(|it| it.labels.as_ref());
        let labels = labels.chain(port_labels).chain(executor_labels);
        for label in labels.flat_map(|it| &it.labels) {
            self.check_label(name, &label.key, label.value())?;
        }
        if self.root {
            return Ok(());
        }
        if let Some(setting) = find_privileged_task_setting_outside(task, executor, &|_| true) {
            return Err(refusal(name, &setting, "--allow_root true"));
        }
        if let Some(host_path) = self.find_privileged_setting(task, executor) {
            return Err(refusal(name, &host_path, "--directories"));
        }
        let executor_command = executor.and_then(|it| it.command.as_ref());
        for command in task.command.iter().chain(executor_command) {
            self.check_command(name, command)?;
        }
        let executor_container = executor.and_then(|it| it.container.as_ref());
        let mut containers = task.container.iter().chain(executor_container);
        containers.try_for_each(|it| self.check_container(name, it))
    }

    /// Checks the host names of a route, which are separated by commas or spaces.
    ///
    /// # Errors
    /// Names one that is not the team's.
    pub fn check_hosts(&self, name: &str, hosts: &str) -> Result<(), String> {
        let hosts = hosts.split(|it: char| it == ',' || it.is_whitespace());
        let mut hosts = hosts.filter(|it| !it.is_empty());
        hosts.try_for_each(|text| {
            // Balancers ignore a port.
            let host = text.split(':').next().unwrap_or(text).to_ascii_lowercase();
            let covers = |it: &String| match it.strip_prefix('*') {
                Some(suffix) => host.ends_with(suffix),
                None => *it == host,
            };
            if self.hosts.iter().any(covers) {
                Ok(())
            } else {
                Err(refusal(name, &quoted("the host name", text), "--hosts"))
            }
        })
    }

    /// Checks a label of a service, a task or a port.
    ///
    /// # Errors
    /// The label could take over the requests of another team.
    pub fn check_label(&self, name: &str, key: &str, value: &str) -> Result<(), String> {
        // With `--haproxy_consul`, it becomes a host name.
        if key == "overrideTaskName" && !self.root {
            return Err(refusal(
                name,
                &quoted("the label", key),
                "--allow_root true",
            ));
        }
        // The label `consul` lists names in Consul. An empty one, or "true", means the service's own.
        let is_own = |it: &str| {
            let rest = it.trim().trim_start_matches('/').strip_prefix(name);
            matches!(it.trim(), "" | "true")
                || rest.is_some_and(|it| it.starts_with(['-', '.', '/']))
        };
        if key == "consul" && !self.root && !value.split(',').all(is_own) {
            let what = quoted("the Consul name", value);
            let what = format!("{what} (its own are '{name}-…')");
            return Err(refusal(name, &what, "--allow_root true"));
        }
        let Some(label) = key.strip_prefix("HAPROXY_") else {
            return Ok(());
        };
        let label = label.trim_start_matches(|it: char| it.is_ascii_digit());
        match label.trim_start_matches('_') {
            "VHOST" => self.check_hosts(name, value),
            _ if self.root => Ok(()),
            "DEPLOYMENT_GROUP" if is_named_after(name, value) => Ok(()),
            "DEPLOYMENT_GROUP" => Err(format!("{key} must start with '{name}.' in team '{name}'")),
            label if SAFE_BALANCER_LABELS.contains(&label) => Ok(()),
            _ => Err(refusal(
                name,
                &quoted("the label", key),
                "--allow_root true",
            )),
        }
    }

    fn check_command(&self, name: &str, command: &CommandInfo) -> Result<(), String> {
        if let Some(user) = &command.user
            && !self.allows_user(name, user)
        {
            let flag = if crate::users::is_root(user) {
                "--allow_root true"
            } else {
                "--users"
            };
            let refusal = refusal(name, &quoted("the user", user), flag);
            return Err(format!("{refusal}; without a user, it runs as the team's"));
        }
        let variables = command.environment.iter().flat_map(|it| &it.variables);
        let mut volumes = variables.filter(|it| it.name.starts_with("DVDI_VOLUME_NAME"));
        volumes.try_for_each(|it| self.check_volume(name, it.value()))
    }

    #[allow(deprecated)] // `volume_driver`: it makes a relative `host_path` the name of a volume.
    fn check_container(&self, name: &str, container: &ContainerInfo) -> Result<(), String> {
        for network in container.network_infos.iter().flat_map(|it| &it.name) {
            if !self.allows_network(name, network) {
                let what = format!(
                    "{} (its own are '{name}.…')",
                    quoted("the network", network)
                );
                return Err(refusal(name, &what, "--networks"));
            }
        }
        let has_driver = (container.docker.as_ref()).is_some_and(|it| it.volume_driver.is_some());
        for volume in &container.volumes {
            let source = volume.source.as_ref();
            let source_path = source.and_then(|it| Some(&it.host_path.as_ref()?.path));
            let paths = volume.host_path.iter().chain(source_path);
            let sources = source.into_iter().flat_map(external_volumes);
            let mut names = paths.filter(|_| has_driver).chain(sources);
            names.try_for_each(|it| self.check_volume(name, it))?;
        }
        Ok(())
    }

    fn check_volume(&self, name: &str, volume: &str) -> Result<(), String> {
        if is_named_after(name, volume) || self.volumes.contains(volume) {
            return Ok(());
        }
        let what = format!("{} (its own are '{name}.…')", quoted("the volume", volume));
        Err(refusal(name, &what, "--volumes"))
    }
}

fn external_volumes(source: &Source) -> impl Iterator<Item = &String> {
    let csi = source.csi_volume.iter();
    let csi = csi.flat_map(|it| &it.static_provisioning);
    let docker = source.docker_volume.iter().map(|it| &it.name);
    docker.chain(csi.map(|it| &it.volume_id))
}

/// Returns whether `name` is `TEAM.…`. A plugin may read one with a slash as a path.
fn is_named_after(team: &str, name: &str) -> bool {
    name.split_once('.').is_some_and(|it| it.0 == team) && !name.contains('/')
}

fn quoted(kind: &str, name: &str) -> String {
    format!("{kind} '{}'", truncate_str(name, MAX_NAME))
}

fn refusal(team: &str, what: &str, flag: &str) -> String {
    format!(
        "team '{team}' may not use {what} unless an operator allows it with `tepui team update \
         {team} {flag}`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_model::wire::{Volume, container_info::Type};

    fn check_mount(path: &str) -> Result<(), String> {
        let team = Team {
            directories: ["/nfs/shop", "/nfs/shop/db"].map(String::from).into(),
            ..Team::default()
        };
        let container = ContainerInfo {
            r#type: Type::Docker as i32,
            volumes: vec![Volume {
                host_path: Some(path.to_owned()),
                ..Volume::default()
            }],
            ..ContainerInfo::default()
        };
        let task = TaskInfo {
            container: Some(container),
            ..TaskInfo::default()
        };
        team.check_task("shop", &task, None)?;
        assert_eq!(team.directory_of(path), Some(Path::new("/nfs/shop")));
        Ok(())
    }

    #[test]
    fn an_image_mounts_only_what_is_in_the_teams_directories() {
        for path in ["/nfs/shop", "/nfs/shop/", "/nfs/shop/db/1"] {
            assert_eq!(check_mount(path), Ok(()));
        }
        for path in [
            "/nfs",
            "/nfs/shopping",
            "/nfs/shop/../lab",
            "/nfs//shop/a",
            "/",
        ] {
            let error = check_mount(path).unwrap_err();
            assert!(error.contains("update shop --directories"), "{error}");
        }
    }

    #[test]
    fn a_directory_is_a_plain_absolute_path() {
        for path in ["/srv", "/srv/a b/"] {
            assert_eq!(Team::check_directory(path), Ok(()));
        }
        for path in ["", "/", "//", "srv", "/srv/..", "/.", &"/a".repeat(513)] {
            assert!(Team::check_directory(path).is_err(), "{path}");
        }
    }
}
