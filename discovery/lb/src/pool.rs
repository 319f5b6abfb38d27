//! The servers of one backend, and which of them get requests.

use crate::{plan::Backend, sections::Cookie, values, weights};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

/// For how many sweeps a server that does not listen delays drains. It may never listen.
pub(crate) const SWEEPS_TO_START: u32 = 60;

/// A task ID and an address.
pub(crate) type Key = (Arc<str>, SocketAddr);

/// What the table says about a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Ready,
    Draining,
    /// The task is unhealthy or unreachable.
    Off,
    /// The task has ended.
    Gone,
}

/// The release that a server's task belongs to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Release {
    /// The service's key.
    pub service: Arc<str>,
    pub version: Option<i64>,
    /// The percentage of requests that it shares with the other canaries, if it is one.
    pub canary_weight: Option<u8>,
}

#[derive(Clone, Debug)]
pub(crate) struct Server {
    /// HAProxy's numeric ID. It follows from the address, so all balancers hash requests alike.
    pub id: u32,
    pub role: Role,
    /// Whether the server is known to accept connections.
    pub accepts: bool,
    /// Whether a probe has failed. Before the first one, the server may be the only one that works.
    has_refused: bool,
    is_enabled: bool,
    check_port: Option<u16>,
    pub release: Release,
    /// Replaces the configured weight while canaries and other servers are in service.
    weight: Option<u16>,
}

/// Runtime commands. `first` brings servers into service, and must succeed before `then` takes
/// others out.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Commands {
    pub first: Vec<String>,
    pub then: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Pool {
    pub name: Arc<str>,
    pub backend: Arc<Backend>,
    pub servers: BTreeMap<Key, Server>,
    ids: BTreeSet<u32>,
    /// The number of ready servers that accept connections.
    active: usize,
    /// The ready servers that do not accept connections yet.
    waiting: BTreeSet<Key>,
    /// The waiting servers that are still expected to listen, with the sweeps that they have left.
    starting: BTreeMap<Key, u32>,
    /// The draining servers that stay in service, because most ready ones are starting.
    held: BTreeSet<Key>,
    /// Whether the waiting servers are in service, because there are no others.
    is_fallback: bool,
    /// False if no server is a canary or has a weight.
    may_have_weights: bool,
    /// The servers to add to HAProxy, and those whose state may have to change.
    added: Vec<Key>,
    touched: Vec<Key>,
}

/// Returns marathon-lb's name for the server at an address.
pub(crate) fn address_name(address: SocketAddr) -> String {
    format!(
        "{}_{}",
        values::clean(&address.ip().to_string(), "", '_'),
        address.port()
    )
}

fn first_id(address: SocketAddr) -> u32 {
    (values::stable_hash(address.to_string().as_bytes()) % (1 << 30)) as u32 + 1
}

impl Pool {
    pub fn new(name: Arc<str>, backend: Arc<Backend>) -> Pool {
        Pool {
            name,
            backend,
            servers: BTreeMap::new(),
            ids: BTreeSet::new(),
            active: 0,
            waiting: BTreeSet::new(),
            starting: BTreeMap::new(),
            held: BTreeSet::new(),
            is_fallback: false,
            may_have_weights: false,
            added: Vec::new(),
            touched: Vec::new(),
        }
    }

    /// Returns the servers of a task.
    pub fn of_task(&self, id: &Arc<str>) -> impl Iterator<Item = (&Key, &Server)> + use<'_> {
        let (id, lowest) = (id.clone(), SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
        let servers = self.servers.range((id.clone(), lowest)..);
        servers.take_while(move |it| it.0.0 == id)
    }

    pub fn is_waiting(&self, key: &Key) -> bool {
        self.waiting.contains(key)
    }

    /// Returns whether a draining server must outlive the start of its replacements.
    pub fn needs(&self, server: &Server) -> bool {
        server.is_enabled || (server.accepts && !self.starting.is_empty())
    }

    /// Adds a server that is out of service, unless it exists.
    pub fn add(&mut self, key: &Key, check_port: Option<u16>) {
        if self.servers.contains_key(key) {
            return;
        }
        let mut id = first_id(key.1);
        while !self.ids.insert(id) {
            id += 1;
        }
        let server = Server {
            id,
            role: Role::Off,
            accepts: false,
            has_refused: false,
            is_enabled: false,
            check_port,
            release: Release::default(),
            weight: None,
        };
        self.servers.insert(key.clone(), server);
        self.added.push(key.clone());
    }

    pub fn set_release(&mut self, key: &Key, release: Release) {
        if let Some(server) = self.servers.get_mut(key) {
            self.may_have_weights |= release.canary_weight.is_some();
            server.release = release;
        }
    }

    /// Changes a server's role, and notes if it accepts connections.
    pub fn set(&mut self, key: &Key, role: Role, accepts: bool) {
        let Some(server) = self.servers.get_mut(key) else {
            return;
        };
        let accepts = accepts || server.accepts;
        if (server.role, server.accepts) == (role, accepts) {
            return;
        }
        self.active -= usize::from(server.role == Role::Ready && server.accepts);
        self.waiting.remove(key);
        self.starting.remove(key);
        self.held.remove(key);
        (server.role, server.accepts) = (role, accepts);
        match role {
            Role::Ready if accepts => self.active += 1,
            Role::Ready => {
                self.waiting.insert(key.clone());
                self.starting.insert(key.clone(), SWEEPS_TO_START);
            }
            Role::Draining if server.is_enabled && (accepts || !server.has_refused) => {
                _ = self.held.insert(key.clone())
            }
            _ => {}
        }
        self.touched.push(key.clone());
    }

    /// Notes the result of probing a waiting server.
    pub fn note_probe(&mut self, key: &Key, accepts: bool) {
        if let Some(server) = self.servers.get_mut(key) {
            server.has_refused |= !accepts;
        }
        self.set(key, Role::Ready, accepts);
    }

    /// Counts one sweep. Returns whether a server has taken too long to start.
    pub fn sweep(&mut self) -> bool {
        let count = self.starting.len();
        self.starting.retain(|_, left| {
            *left -= 1;
            *left > 0
        });
        self.starting.len() < count
    }

    /// Forgets a server that is out of service.
    pub fn remove(&mut self, key: &Key) {
        if let Some(server) = self.servers.remove(key) {
            self.ids.remove(&server.id);
        }
    }

    /// Appends the commands that put the changes into effect.
    pub fn settle(&mut self, commands: &mut Commands) {
        if self.starting.len() <= self.active {
            self.touched.extend(std::mem::take(&mut self.held));
        }
        let is_fallback = self.active == 0 && self.held.is_empty();
        if std::mem::replace(&mut self.is_fallback, is_fallback) != is_fallback {
            self.touched.extend(self.waiting.iter().cloned());
        }
        let added = std::mem::take(&mut self.added);
        for key in &added {
            let line = self.line(key, &self.servers[key]);
            commands
                .first
                .push(format!("add server {}/{line}", self.name));
            if line.split(' ').any(|it| it == "check") {
                commands
                    .first
                    .push(format!("enable health {}", self.path(key)));
            }
        }
        if !added.is_empty() && self.backend.sections.cookie == Cookie::Dynamic {
            commands
                .first
                .push(format!("enable dynamic-cookie backend {}", self.name));
        }
        let mut enabling = Vec::new();
        for key in std::mem::take(&mut self.touched) {
            let Some(server) = self.servers.get_mut(&key) else {
                continue;
            };
            let is_enabled = match server.role {
                Role::Ready => server.accepts || is_fallback,
                _ => self.held.contains(&key),
            };
            // Unlike the state `drain`, maintenance also turns away requests with a session cookie.
            // It lets the requests in flight finish.
            match (
                std::mem::replace(&mut server.is_enabled, is_enabled),
                is_enabled,
            ) {
                (false, true) => enabling.push(format!("enable server {}", self.path(&key))),
                (true, false) => commands
                    .then
                    .push(format!("disable server {}", self.path(&key))),
                _ => {}
            }
        }
        if self.may_have_weights {
            self.settle_weights(commands);
        }
        commands.first.extend(enabling);
    }

    /// Divides the requests between the canaries and the others, if both are in service. Weights are
    /// raised before any is lowered, so that some server always has one.
    fn settle_weights(&mut self, commands: &mut Commands) {
        let enabled = self.servers.iter().filter(|it| it.1.is_enabled);
        let enabled = enabled.map(|(key, it)| (key.clone(), it.release.canary_weight));
        let (canaries, others): (Vec<_>, Vec<_>) = enabled.partition(|it| it.1.is_some());
        let percent = canaries.iter().filter_map(|it| it.1).max();
        let percent = percent.filter(|_| !others.is_empty());
        let split = percent.map(|it| weights::split(it, canaries.len(), others.len()));
        let mut split = split.into_iter().flatten().flatten();
        let configured = weights::configured(&self.backend.sections.server_options);
        for (key, _) in canaries.iter().chain(&others) {
            let Some(server) = self.servers.get_mut(key) else {
                continue;
            };
            let weight = split.next();
            let old = std::mem::replace(&mut server.weight, weight).unwrap_or(configured);
            let new = weight.unwrap_or(configured);
            let list = match new.cmp(&old) {
                Ordering::Greater => &mut commands.first,
                Ordering::Less => &mut commands.then,
                Ordering::Equal => continue,
            };
            list.push(format!("set weight {} {new}", self.path(key)));
        }
        let mut servers = self.servers.values();
        self.may_have_weights =
            servers.any(|it| it.weight.is_some() || it.release.canary_weight.is_some());
    }

    /// The name has a suffix if an earlier task at the same address is still listed.
    fn server_name(&self, key: &Key) -> String {
        match self.servers[key].id - first_id(key.1) {
            0 => address_name(key.1),
            offset => format!("{}.{offset}", address_name(key.1)),
        }
    }

    /// Returns `BACKEND/SERVER` for a server of this pool.
    pub fn path(&self, key: &Key) -> String {
        format!("{}/{}", self.name, self.server_name(key))
    }

    fn line(&self, key: &Key, server: &Server) -> String {
        let (sections, id) = (&self.backend.sections, server.id);
        let mut line = format!("{} {} id {id}", self.server_name(key), key.1);
        if let Some(port) = server.check_port {
            line += &format!(" {} port {port}", sections.check_options);
        }
        if sections.cookie == Cookie::Static {
            line += &format!(" cookie {id:x}");
        }
        line += &sections.server_options;
        if let Some(weight) = server.weight {
            line += &format!(" weight {weight}");
        }
        line
    }

    /// Appends the server lines of the configuration file.
    pub fn render(&self, text: &mut String) {
        for (key, server) in self.servers.iter().filter(|it| it.1.role != Role::Gone) {
            let end = if server.is_enabled {
                "\n"
            } else {
                " disabled\n"
            };
            text.extend(["  server ", &self.line(key, server), end]);
        }
    }
}
