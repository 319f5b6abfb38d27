//! What the flags mean, checked once at the start.

use crate::{flags::Flags, history::Limits, shell::peers::channel::Security};
use anyhow::{Result, bail, ensure};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};
use tepui_master_machine::{Config, model::wire};
use tepui_replication::Store;
use tepui_server::{
    accounts::Accounts,
    auth::{
        Authority, Realm,
        acls::{Operators, Rules},
    },
    flags::{Parsed, Start},
    named,
    startup_errors::Problems,
    reload::{Live, Reload},
    acl_file,
    system::{own_hostname, own_ip},
    tls::{self, Tls},
    version, zookeeper,
};

/// The newest version of log and rows that this master knows. Tests of upgrades let it pretend
/// to know a newer one.
pub(crate) fn supported_version() -> u64 {
    let test = std::env::var_os("TEPUI_TEST").is_some_and(|it| it == "1");
    let pretended = std::env::var("TEPUI_TEST_CLUSTER_VERSION").ok();
    pretended
        .filter(|_| test)
        .and_then(|it| it.parse().ok())
        .unwrap_or(tepui_state::VERSION)
}

/// Everything that the master needs to start.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// Where to listen.
    pub(crate) listen: SocketAddr,
    /// Where the state is kept.
    pub(crate) work_dir: PathBuf,
    /// The machine's part; `master_info` has no address before [`Settings::at`].
    pub(crate) machine: Config,
    /// What is read again when its files change.
    pub(crate) reload: Reload,
    /// How clients are spoken to; in clear text without.
    pub(crate) tls: Option<Tls>,
    /// Who is admitted.
    pub(crate) authority: Live<Authority>,
    /// What the flags say of that.
    pub(crate) accounts: Accounts,
    /// Who may do what.
    pub(crate) rules: Live<Rules>,
    /// The file of `--whitelist`.
    pub(crate) whitelist: Option<PathBuf>,
    /// Where the leader is published.
    pub(crate) zookeeper: Option<ZooKeeper>,
    /// The master's own flags.
    pub(crate) flags: Flags,
    /// How it was started, beside them.
    pub(crate) start: Start,
    /// Where other masters are listened to.
    pub(crate) raft_listen: SocketAddr,
    /// Another port will do: nobody has been told of this one.
    pub(crate) any_raft_port: bool,
    /// `--peers`, sorted.
    pub(crate) peers: Vec<String>,
    /// `--join`.
    pub(crate) join: Option<String>,
    /// Who may speak as a master.
    pub(crate) security: Security,
}

/// What `--zk` and its companion say.
#[derive(Debug, Clone)]
pub(crate) struct ZooKeeper {
    pub(crate) url: zookeeper::Url,
    pub(crate) session_timeout: Duration,
}

fn store(work_dir: &Path) -> PathBuf {
    work_dir.join("replica")
}

/// The port of `--raft_port` when it is not given.
const RAFT_PORT: u16 = 5052;

fn security(flags: &Flags, reload: &Reload) -> Result<Security> {
    let tls = (
        &flags.peer_tls_cert_file,
        &flags.peer_tls_key_file,
        &flags.peer_tls_ca_file,
    );
    match (&flags.cluster_key_file, tls) {
        (None, (None, None, None)) => Ok(Security::Open),
        (Some(key), (None, None, None)) => Security::key(key, reload),
        (None, (Some(certificate), Some(key), Some(authority))) => {
            Security::tls([certificate, key, authority], reload)
        }
        (None, _) => bail!(
            "--peer_tls_cert_file, --peer_tls_key_file and --peer_tls_ca_file belong together"
        ),
        (Some(_), _) => bail!("--cluster_key_file and --peer_tls_*: give one of them"),
    }
}

fn raft_listen(flags: &Flags, security: &Security) -> Result<(SocketAddr, bool)> {
    let open = security.is_open() && !flags.insecure_peers;
    let port = flags.raft_port.unwrap_or(RAFT_PORT);
    let is_alone = flags.peers.0.is_empty() && flags.join.is_none();
    let chosen = match flags.raft_ip {
        Some(told) => told,
        // Nobody else is spoken of: the port waits for masters of this machine.
        None if open && is_alone && !flags.ip.is_loopback() => Ipv4Addr::LOCALHOST.into(),
        None => flags.ip,
    };
    ensure!(
        !open || chosen.is_loopback(),
        "--raft_ip: masters would take messages from anybody who reaches {chosen}:{port}; give \
         them a --cluster_key_file or certificates (--peer_tls_cert_file, --peer_tls_key_file, \
         --peer_tls_ca_file), or say --insecure_peers"
    );
    let is_any = is_alone && flags.raft_port.is_none();
    Ok((SocketAddr::new(chosen, port), is_any))
}

/// `--quorum` is checked, and needed for nothing: what is the majority follows from who there is.
fn quorum(flags: &Flags, is_new: bool) -> Result<()> {
    let Some(quorum) = flags.quorum else {
        return Ok(());
    };
    ensure!(
        quorum > 0,
        "--quorum=0: it is more than half of the masters, and 1 for one alone"
    );
    let masters = flags.peers.0.len() as u64;
    let majority = masters / 2 + 1;
    match (masters == 0, is_new) {
        (false, _) => ensure!(
            quorum == majority,
            "--quorum={quorum}: --peers names {masters} masters, whose quorum is {majority}; name \
             every master in --peers, and leave --quorum out or make it {majority}"
        ),
        // A master alone is its own majority.
        (true, true) => ensure!(
            quorum == 1,
            "--quorum={quorum} is of several masters, and they do not find each other through \
             ZooKeeper: write --peers=HOST1:{RAFT_PORT},HOST2:{RAFT_PORT},... instead, with all {} \
             masters, this one included, and the same on each",
            quorum.saturating_mul(2).saturating_sub(1)
        ),
        (true, false) => {}
    }
    Ok(())
}

/// Who has to say who they are.
fn accounts(flags: &Flags) -> Accounts {
    Accounts::new(
        named!(flags.credentials),
        &[
            (named!(flags.authenticate_http_readonly), Realm::ReadOnly),
            (named!(flags.authenticate_http_readwrite), Realm::ReadWrite),
            (
                named!(flags.authenticate_http_frameworks),
                Realm::Frameworks,
            ),
            (named!(flags.authenticate_agents), Realm::Agents),
        ],
    )
}

/// Whose accounts are operators': without a word about it all, as long as nobody else needs one.
fn operators(flags: &Flags, accounts: &Accounts) -> Operators {
    let others = [Realm::Frameworks, Realm::Agents];
    match &flags.operators {
        Some(names) => Operators::Named(names.iter().cloned().collect()),
        None if others.iter().any(|it| accounts.is_asked(*it)) => Operators::Named(BTreeSet::new()),
        None => Operators::Everybody,
    }
}

/// What the machine does, but for who it is.
fn machine(flags: &Flags) -> Config {
    let mut machine = Config {
        agent_ping_timeout: flags.agent_ping_timeout,
        max_agent_ping_timeouts: u32::try_from(flags.max_agent_ping_timeouts).unwrap_or(u32::MAX),
        agent_reregister_timeout: flags.agent_reregister_timeout,
        offer_timeout: flags.offer_timeout,
        preemption: flags.preemption.0.clone(),
        root_submissions: flags.root_submissions,
        roles: flags.roles.clone().map(|it| it.0),
        require_agent_domain: flags.require_agent_domain,
        state_quota: flags.state_quota.0.clone(),
        ..Config::default()
    };
    machine.master_info.domain = flags.domain.clone();
    let zone = flags
        .domain
        .as_ref()
        .and_then(|it| it.fault_domain.as_ref());
    let allocator = &mut machine.allocator;
    allocator.region = zone.map(|it| it.region.name.clone());
    allocator.allocation_interval = flags.allocation_interval;
    allocator.fair_sharing_excluded = flags
        .fair_sharing_excluded_resource_names
        .iter()
        .cloned()
        .collect();
    allocator.min_allocatable = flags.min_allocatable_resources.0.clone();
    allocator.filter_gpu_resources = flags.filter_gpu_resources;
    machine
}

impl Settings {
    /// Checks how the flags go together. What is wrong is written down, and replaced by something
    /// that lets the search for more go on: with problems the settings are good for nothing else.
    pub(crate) fn read(parsed: Parsed<Flags>, wrong: &mut Problems) -> Settings {
        let Parsed {
            flags,
            mut start,
            problems,
        } = parsed;
        for problem in problems {
            wrong.check(Err(problem));
        }
        let work_dir = flags.work_dir.clone().ok_or("--work_dir is required");
        let work_dir = wrong.or(work_dir, PathBuf::new());
        let reload = Reload::default();
        let security = wrong.or(security(&flags, &reload), Security::Open);
        let (raft_listen, any_raft_port) = wrong.or(
            raft_listen(&flags, &security),
            (SocketAddr::new(flags.ip, 0), true),
        );
        if flags.join.is_some() && !flags.peers.0.is_empty() {
            wrong.add(
                "--join is for a cluster that there is, --peers for a new one: give one of them",
            );
        }
        let is_new = flags.join.is_none() && !Store::exists(&store(&work_dir));
        wrong.check(quorum(&flags, is_new));
        let accounts = accounts(&flags);
        let accounts = accounts.certified(tls::asked(&start.common));
        accounts.show(&mut start.shown);
        let tls = tls::port(&start.common, &reload);
        let authority = accounts.live(&reload);
        let operators = operators(&flags, &accounts);
        let rules = acl_file::live(flags.acls.as_ref(), operators, &reload);
        Settings {
            listen: SocketAddr::new(flags.ip, flags.port),
            raft_listen,
            any_raft_port,
            peers: flags.peers.0.clone(),
            join: flags.join.clone().map(|it| it.0),
            security,
            work_dir,
            machine: machine(&flags),
            authority: wrong.or(authority, Live::fixed(Authority::open())),
            accounts,
            tls: wrong.or(tls, None),
            rules: wrong.or(rules, Live::fixed(Rules::default())),
            reload,
            whitelist: flags.whitelist.clone().filter(|it| it.as_os_str() != "*"),
            zookeeper: flags.zk.clone().map(|url| ZooKeeper {
                url,
                session_timeout: flags.zk_session_timeout,
            }),
            flags,
            start,
        }
    }

    /// Folder of the replicated state.
    pub(crate) fn store(&self) -> PathBuf {
        store(&self.work_dir)
    }

    /// Whether no other master is named anywhere.
    pub(crate) fn is_alone(&self) -> bool {
        self.peers.is_empty() && self.join.is_none() && self.zookeeper.is_none()
    }

    /// How much is kept of what happens.
    pub(crate) fn history(&self) -> Limits {
        Limits {
            age: self.flags.history_keep,
            bytes: self.flags.history_size.0,
        }
    }

    /// Where clients reach this master: `host:port`.
    pub(crate) fn client_address(&self) -> String {
        self.machine.client_address()
    }

    /// `host:port` at which other masters reach this one, when it is bound to `bound` and nothing
    /// else says so.
    pub(crate) fn raft_address(&self, bound: SocketAddr) -> String {
        if let Some(told) = &self.flags.raft_advertise {
            return told.0.clone();
        }
        match (bound.ip().is_unspecified(), self.flags.advertise_ip) {
            (false, _) => bound.to_string(),
            (true, Some(ip)) => SocketAddr::new(ip, bound.port()).to_string(),
            (true, None) => format!("{}:{}", self.machine.master_info.hostname(), bound.port()),
        }
    }

    /// Length of a tick, and ticks of silence before an election at least.
    pub(crate) fn election_ticks(&self) -> (Duration, usize) {
        // Fifteen at the default of 150 ms; heartbeats take a fifth of it.
        let ticks = 15;
        (self.flags.election_timeout / ticks, ticks as usize)
    }

    /// Who has to find this master, as far as the flags tell; in the end anybody on the network.
    fn others(&self) -> Vec<String> {
        // An address that nobody has: the way there is the usual one.
        let anybody = ["192.0.2.1:9".to_owned()];
        let joined = self.join.iter().filter(|it| *it != "wait");
        let zookeeper = self.zookeeper.iter().flat_map(|it| it.url.servers());
        let named = self.peers.iter().chain(joined).chain(zookeeper);
        named.chain(&anybody).cloned().collect()
    }

    /// Fills in who this master is, now that its port is known.
    pub(crate) fn at(&mut self, bound: SocketAddr) {
        let flags = &self.flags;
        let told = flags
            .advertise_ip
            .unwrap_or_else(|| match bound.ip().is_unspecified() {
                true => own_ip(&self.others()).unwrap_or(Ipv4Addr::LOCALHOST.into()),
                false => bound.ip(),
            });
        let port = flags.advertise_port.unwrap_or(bound.port());
        let hostname = match (&flags.hostname, bound.ip().is_unspecified()) {
            (Some(name), _) => name.clone(),
            (None, true) if flags.hostname_lookup => {
                own_hostname(told, flags.advertise_ip.is_some())
            }
            (None, _) => told.to_string(),
        };
        let capability =
            |kind: wire::master_info::capability::Type| wire::master_info::Capability {
                r#type: Some(kind as i32),
            };
        use wire::master_info::capability::Type;
        let info = &mut self.machine.master_info;
        // Mesos has the four bytes as they lie in memory, first byte lowest.
        info.ip = match told {
            IpAddr::V4(it) => u32::from_le_bytes(it.octets()),
            IpAddr::V6(_) => 0,
        };
        info.port = port.into();
        info.pid = Some(format!("master@{}", SocketAddr::new(told, port)));
        info.hostname = Some(hostname.clone());
        info.version = Some(version::MESOS.to_owned());
        info.address = Some(wire::Address {
            hostname: Some(hostname),
            ip: Some(told.to_string()),
            port: port.into(),
        });
        info.capabilities = [Type::AgentUpdate, Type::AgentDraining, Type::QuotaV2]
            .map(capability)
            .to_vec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::TABLE;

    fn settings(arguments: &[&str]) -> Result<Settings, String> {
        let mut all = vec!["--work_dir=/tmp/x"];
        all.extend_from_slice(arguments);
        let parsed = TABLE.parse(all, [], None).unwrap();
        let mut wrong = Problems::default();
        let settings = Settings::read(parsed, &mut wrong);
        let finished = wrong.finish().map_err(|error| error.to_string());
        finished.map(|()| settings)
    }

    /// The number belongs to the masters that are named.
    #[test]
    fn quorums() {
        let three = "--peers=127.0.0.1:1,127.0.0.1:2,127.0.0.1:3";
        let five = "--peers=127.0.0.1:1,127.0.0.1:2,127.0.0.1:3,127.0.0.1:4,127.0.0.1:5";
        for (flags, refused) in [
            (&["--quorum=2", three][..], None),
            (&["--quorum=3", five], None),
            (&["--quorum=1"], None),
            (&["--quorum=1", "--peers=127.0.0.1:1"], None),
            (&["--quorum=2", "--join=127.0.0.1:1"], None),
            (
                &["--quorum=2"],
                Some("HOST1:5052,HOST2:5052,... instead, with all 3 masters"),
            ),
            (&["--quorum=3"], Some("all 5 masters")),
            (&["--quorum=0"], Some("1 for one alone")),
            (&["--quorum=1", three], Some("whose quorum is 2")),
            (&["--quorum=2", five], Some("5 masters, whose quorum is 3")),
        ] {
            match (settings(flags), refused) {
                (Ok(_), None) => {}
                (Err(error), Some(part)) => assert!(error.contains(part), "{flags:?}: {error}"),
                (outcome, _) => panic!("{flags:?}: {:?}", outcome.err()),
            }
        }
    }

    #[test]
    fn everything_that_is_wrong_is_said_at_once() {
        let error = settings(&[
            "--ip=x",
            "--port=70000",
            "--zk=a",
            "--quorum=2",
            "--credentials=/nowhere",
            "--weights=x",
        ])
        .unwrap_err();
        for part in [
            "--ip",
            "--port",
            "--zk",
            "--quorum",
            "--credentials",
            "--weights",
        ] {
            assert!(error.contains(part), "{part}: {error}");
        }
        assert_eq!(error.lines().count(), 6, "{error}");
    }

    #[test]
    fn who_the_master_is() {
        let mut settings = settings(&["--advertise_port=99"]).unwrap();
        settings.at("127.0.0.1:5050".parse().unwrap());
        let info = &settings.machine.master_info;
        assert_eq!(info.pid(), "master@127.0.0.1:99");
        assert_eq!(info.ip, 16_777_343);
        assert_eq!(info.hostname(), "127.0.0.1");
    }

    #[test]
    fn flags_that_cannot_be_used_are_named() {
        for (flag, name) in [
            ("--ip=x", "--ip"),
            ("--port=70000", "--port"),
            ("--weights=a=-1", "--weights"),
            ("--roles=a b", "--roles"),
            (
                "--min_allocatable_resources=cpus",
                "--min_allocatable_resources",
            ),
            ("--domain={", "--domain"),
            ("--agent_ping_timeout=1ms", "--agent_ping_timeout"),
            ("--authenticate_http_readonly", "--credentials"),
            ("--credentials=/nowhere", "--credentials"),
            ("--zk=zk://somewhere", "--zk"),
            ("--zk_session_timeout=1ms", "--zk_session_timeout"),
            ("--peers=a:1,b", "--peers"),
            ("--peers=a:1,a:1", "--peers"),
            ("--join=a:0", "--join"),
            ("--raft_ip=0.0.0.0", "--raft_ip"),
            ("--raft_advertise=a", "--raft_advertise"),
            ("--election_timeout=1ms", "--election_timeout"),
            ("--cluster_key_file=/nowhere", "--cluster_key_file"),
            ("--peer_tls_key_file=/nowhere", "--peer_tls_cert_file"),
        ] {
            let error = settings(&[flag]).unwrap_err();
            assert!(error.contains(name), "{flag}: {error}");
        }
    }
}
