//! What the tasks of a gang are told about each other.

use crate::files::secret_volume;
use ring::hmac;
use tepui_config_file::MPI_KEY_PATH;
use tepui_model::wire::{self, volume::Mode};
use tepui_workload::gang::GangMark;

/// Maximum number of members. Each one is sent the addresses of all.
pub const MAX_MEMBERS: u32 = 1024;

/// The variable with a task's index, from 0.
pub use tepui_workload::results::INDEX_VARIABLE;
/// The variable with the number of tasks.
pub const COUNT_VARIABLE: &str = "TEPUI_TASK_COUNT";

/// The positions in [`Member::ports`].
const RENDEZVOUS_PORT: usize = 0;
const LAUNCHER_PORT: usize = 1;

/// Returns how many host ports a member needs, besides those of its definition.
pub fn port_count(is_mpi: bool) -> usize {
    1 + usize::from(is_mpi)
}

/// Returns the key with which the members of one launch authenticate to their MPI launchers.
pub fn mpi_key(secret: &[u8; 32], launch_id: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let tag = hmac::sign(&key, launch_id.as_bytes());
    String::from_iter(tag.as_ref().iter().map(|it| format!("{it:02x}")))
}

/// Where a member runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The IP address or host name of its agent.
    pub address: String,
    /// Its [`port_count`] host ports.
    pub ports: Vec<u16>,
}

/// A gang whose members are placed. It holds a key, and so does not implement `Debug`.
pub struct Gang {
    members: Vec<Member>,
    hosts: String,
    mpi_key: Option<String>,
}

impl Gang {
    /// Takes the members in index order, and for MPI a key from [`mpi_key`].
    pub fn new(members: &[Member], mpi_key: Option<String>) -> Gang {
        Gang {
            members: members.to_vec(),
            hosts: endpoints(members, RENDEZVOUS_PORT),
            mpi_key,
        }
    }

    /// Makes a complete task the member with this index.
    pub fn prepare(&self, index: u32, task: &mut wire::TaskInfo) {
        let member = self.members.get(index as usize);
        let port = |position: usize| {
            let port = member.and_then(|it| it.ports.get(position));
            port.map(u16::to_string).unwrap_or_default()
        };
        set_variable(task, INDEX_VARIABLE, index.to_string());
        set_variable(task, COUNT_VARIABLE, self.members.len().to_string());
        set_variable(task, "TEPUI_TASK_HOSTS", self.hosts.clone());
        set_variable(task, "TEPUI_TASK_PORT", port(RENDEZVOUS_PORT));
        let mark = GangMark {
            size: self.members.len() as u32,
            id: self.hosts.split(',').next().unwrap_or_default().to_owned(),
        };
        task.labels
            .get_or_insert_default()
            .labels
            .push(mark.to_label());
        let Some(key) = &self.mpi_key else {
            return;
        };
        // The agent and `tepui-shim mpi` do the rest.
        set_variable(task, "TEPUI_MPI_PORT", port(LAUNCHER_PORT));
        if index == 0 {
            let launchers = endpoints(&self.members, LAUNCHER_PORT);
            set_variable(task, "TEPUI_MPI_LAUNCHERS", launchers);
        }
        let container = task.container.get_or_insert_with(|| wire::ContainerInfo {
            r#type: wire::container_info::Type::Mesos as i32,
            ..wire::ContainerInfo::default()
        });
        let volume = secret_volume(MPI_KEY_PATH.to_owned(), key.clone().into(), Mode::Rw);
        container.volumes.push(volume);
    }
}

/// Returns `address:port,...`, with IPv6 addresses in brackets.
fn endpoints(members: &[Member], position: usize) -> String {
    let endpoints = members.iter().map(|Member { address, ports }| {
        let port = ports.get(position).unwrap_or(&0);
        if address.contains(':') {
            format!("[{address}]:{port}")
        } else {
            format!("{address}:{port}")
        }
    });
    Vec::from_iter(endpoints).join(",")
}

/// Sets a variable of the task's command, in place of any with that name.
pub fn set_variable(task: &mut wire::TaskInfo, name: &str, value: String) {
    let command = task.command.get_or_insert_default();
    let variables = &mut command.environment.get_or_insert_default().variables;
    variables.retain(|it| it.name != name);
    variables.push(wire::environment::Variable {
        name: name.to_owned(),
        value: Some(value),
        ..wire::environment::Variable::default()
    });
}
