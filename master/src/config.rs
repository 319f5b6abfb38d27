//! The master's configuration, derived from its flags and validated once at startup.

use crate::{encryption, flags::MasterFlags, shell::peers::channel::PeerSecurity};
use anyhow::{Result, bail, ensure};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};
use tepui_master_machine::{MachineConfig, model::wire};
use tepui_master_query::history::RetentionLimits;
use tepui_replication::{Keyring, RaftStore};
use tepui_service::{
    auth::{
        BasicAuthenticator, Realm,
        acls::{Authorizer, EnforcedBy, OperatorSet},
    },
    flags::{ParsedFlags, StartupInfo},
    named,
    observability::{
        system::{default_hostname, detect_own_ip},
        version,
    },
    reload::{Reloadable, Reloader},
    security::{
        accounts::AuthConfig,
        acl_file,
        certificates::CertificateFile,
        tls::{self, ListenerTls},
    },
    startup_errors::StartupErrors,
    text_file, zookeeper,
};

/// Returns the highest cluster version (the format of the log and the records) that this master
/// supports. Upgrade tests can override it through the environment.
pub(crate) fn supported_cluster_version() -> u64 {
    let is_test = std::env::var_os("TEPUI_TEST").is_some_and(|it| it == "1");
    let version_override = std::env::var("TEPUI_TEST_CLUSTER_VERSION").ok();
    version_override
        .filter(|_| is_test)
        .and_then(|it| it.parse().ok())
        .unwrap_or(tepui_state::VERSION)
}

/// The validated configuration that a master starts with.
#[derive(Debug, Clone)]
pub(crate) struct MasterSettings {
    /// The listen address of the client port.
    pub(crate) listen: SocketAddr,
    /// The directory that holds the master's state.
    pub(crate) work_dir: PathBuf,
    /// The state machine's configuration. `master_info` has no address until
    /// [`MasterSettings::set_master_info`] is called.
    pub(crate) machine: MachineConfig,
    /// Reloads certificates, keys, credentials and ACLs when their files change.
    pub(crate) reloader: Reloader,
    /// TLS settings of the client port; `None` means plaintext.
    pub(crate) tls: Option<ListenerTls>,
    /// Authenticates clients.
    pub(crate) authenticator: Reloadable<BasicAuthenticator>,
    /// The authentication flags from which `authenticator` is built.
    pub(crate) auth_config: AuthConfig,
    /// Authorizes requests against the ACLs.
    pub(crate) authorizer: Reloadable<Authorizer>,
    /// The path of the `--whitelist` file.
    pub(crate) whitelist: Option<PathBuf>,
    /// The ZooKeeper location at which the leader is published.
    pub(crate) zookeeper: Option<ZooKeeperSettings>,
    /// The flags specific to the master.
    pub(crate) flags: MasterFlags,
    /// The startup options common to all binaries, and the flag values for display.
    pub(crate) startup: StartupInfo,
    /// The listen address for connections from other masters.
    pub(crate) raft_listen: SocketAddr,
    /// Whether any free port may be used if the Raft port is taken. True if neither the port nor
    /// another master is configured.
    pub(crate) allow_raft_port_fallback: bool,
    /// `--peers`, sorted.
    pub(crate) peers: Vec<String>,
    /// `--join`.
    pub(crate) join: Option<String>,
    /// How masters authenticate each other.
    pub(crate) peer_security: PeerSecurity,
    /// The keys of `--encryption_key_file`.
    pub(crate) keys: Keyring,
}

/// The values of `--zk` and `--zk_session_timeout`.
#[derive(Debug, Clone)]
pub(crate) struct ZooKeeperSettings {
    pub(crate) url: zookeeper::ZkUrl,
    pub(crate) session_timeout: Duration,
}

fn store_dir(work_dir: &Path) -> PathBuf {
    work_dir.join("replica")
}

/// The default of `--raft_port`.
const DEFAULT_RAFT_PORT: u16 = 5052;

fn peer_security(flags: &MasterFlags, reloader: &Reloader) -> Result<PeerSecurity> {
    let tls = (
        &flags.peer_tls_cert_file,
        &flags.peer_tls_key_file,
        &flags.peer_tls_ca_file,
    );
    match (&flags.cluster_key_file, tls) {
        (None, (None, None, None)) => Ok(PeerSecurity::Open),
        (Some(key), (None, None, None)) => PeerSecurity::from_key_file(key, reloader),
        (None, (Some(certificate), Some(key), Some(ca))) => {
            PeerSecurity::from_tls_files([certificate, key, ca], reloader)
        }
        (None, _) => bail!(
            "--peer_tls_cert_file, --peer_tls_key_file and --peer_tls_ca_file must be set together"
        ),
        (Some(_), _) => bail!("--cluster_key_file and --peer_tls_* are mutually exclusive"),
    }
}

/// Returns the addresses in this host's resolver settings, also those behind systemd's local resolver.
fn host_name_servers() -> Vec<std::net::Ipv4Addr> {
    let texts = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"]
        .map(|path| text_file::read(path.as_ref()).unwrap_or_default());
    let words = texts.iter().flat_map(|text| text.split_whitespace());
    words.filter_map(|word| word.parse().ok()).collect()
}

/// Warns about a cluster key that an editor has marked as text. A key may be binary, and decoding it
/// would change the key of a running cluster, so its bytes are used as they are.
fn cluster_key_warning(flags: &MasterFlags) -> Option<String> {
    let bytes = std::fs::read(flags.cluster_key_file.as_ref()?).ok()?;
    let is_marked = matches!(
        bytes[..],
        [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..]
    );
    is_marked.then(|| {
        "--cluster_key_file: the file starts with a byte order mark, which is part of the key; \
         every master needs a byte-for-byte copy of it"
            .to_owned()
    })
}

/// Fails if the `--whitelist` file is not text. The file need not exist yet.
fn check_whitelist_encoding(flags: &MasterFlags) -> Result<()> {
    if let Some(path) = &flags.whitelist
        && let Ok(bytes) = std::fs::read(path)
        && let Err(error) = text_file::decode(&bytes)
    {
        bail!("--whitelist: {}: {error}", path.display());
    }
    Ok(())
}

fn raft_listen_address(flags: &MasterFlags, security: &PeerSecurity) -> Result<(SocketAddr, bool)> {
    let requires_loopback = security.is_open() && !flags.insecure_peers;
    let port = flags.raft_port.unwrap_or(DEFAULT_RAFT_PORT);
    let is_standalone = flags.peers.0.is_empty() && flags.join.is_none();
    let ip = match flags.raft_ip {
        Some(explicit_ip) => explicit_ip,
        // No other master is configured, so accept only masters on this host.
        None if requires_loopback && is_standalone && !flags.ip.is_loopback() => {
            Ipv4Addr::LOCALHOST.into()
        }
        None => flags.ip,
    };
    ensure!(
        !requires_loopback || ip.is_loopback(),
        "--raft_ip: the Raft port {ip}:{port} would accept unauthenticated messages from the \
         network; set --cluster_key_file, use certificates (--peer_tls_cert_file, \
         --peer_tls_key_file, --peer_tls_ca_file), or allow it with --insecure_peers"
    );
    let allow_fallback = is_standalone && flags.raft_port.is_none();
    Ok((SocketAddr::new(ip, port), allow_fallback))
}

/// Validates `--quorum`. The value is otherwise unused, because the majority follows from the Raft
/// membership.
fn validate_quorum(flags: &MasterFlags, is_new: bool) -> Result<()> {
    let Some(quorum) = flags.quorum else {
        return Ok(());
    };
    ensure!(
        quorum > 0,
        "--quorum=0: the quorum must be a majority of the masters (1 for a single master)"
    );
    let masters = flags.peers.0.len() as u64;
    let majority = masters / 2 + 1;
    let plural = if masters == 1 { "" } else { "s" };
    match (masters == 0, is_new) {
        (false, _) => ensure!(
            quorum == majority,
            "--quorum={quorum}: --peers lists {masters} master{plural}, whose quorum is {majority}; \
             list every master in --peers, and omit --quorum or set it to {majority}"
        ),
        // A single master is its own majority.
        (true, true) => ensure!(
            quorum == 1,
            "--quorum={quorum} implies several masters, but masters do not discover each other \
             through ZooKeeper: set \
             --peers=HOST1:{DEFAULT_RAFT_PORT},HOST2:{DEFAULT_RAFT_PORT},... instead, with all {} \
             masters, including this one, and the same value on each",
            quorum.saturating_mul(2).saturating_sub(1)
        ),
        (true, false) => {}
    }
    Ok(())
}

/// Determines from the flags which realms require authentication.
fn build_auth_config(flags: &MasterFlags) -> AuthConfig {
    AuthConfig::new(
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

/// Returns the principals that are operators. Without `--operators`, all accounts are, unless
/// frameworks or agents also need accounts.
fn operator_set(flags: &MasterFlags, auth_config: &AuthConfig) -> OperatorSet {
    let non_operator_realms = [Realm::Frameworks, Realm::Agents];
    match &flags.operators {
        Some(names) => OperatorSet::Named(names.iter().cloned().collect()),
        None if non_operator_realms
            .iter()
            .any(|it| auth_config.requires_auth(*it)) =>
        {
            OperatorSet::Named(BTreeSet::new())
        }
        None if flags.enable_v0_api && flags.credentials.is_some() => {
            OperatorSet::Named(BTreeSet::new())
        }
        None => OperatorSet::All,
    }
}

/// Returns a warning if accounts apply to v0 frameworks but not to v1 frameworks.
fn v0_warning(flags: &MasterFlags, auth_config: &AuthConfig) -> Option<String> {
    let uses_accounts =
        flags.authenticate_frameworks || (flags.enable_v0_api && flags.credentials.is_some());
    if !uses_accounts || auth_config.requires_auth(Realm::Frameworks) {
        return None;
    }
    let mut warning = String::from(
        "frameworks that use the v1 API are not authenticated, and any framework can use any \
         secret; set --authenticate_http_frameworks",
    );
    if flags.enable_v0_api && flags.operators.is_none() {
        warning.push_str(". With --enable_v0_api, no account is an operator; set --operators");
    }
    Some(warning)
}

/// Builds the state machine's configuration, except for the master's address and identity.
fn build_machine_config(flags: &MasterFlags, auth_config: &AuthConfig) -> MachineConfig {
    let mut config = MachineConfig {
        agent_ping_timeout: flags.agent_ping_timeout,
        max_agent_ping_timeouts: u32::try_from(flags.max_agent_ping_timeouts).unwrap_or(u32::MAX),
        agent_reregister_timeout: flags.agent_reregister_timeout,
        agent_removal_interval: flags.agent_removal_rate_limit.0,
        recovery_agent_removal_percent: flags.recovery_agent_removal_limit.0,
        max_executors_per_agent: (flags.max_executors_per_agent)
            .and_then(|it| usize::try_from(it).ok()),
        offer_timeout: flags.offer_timeout,
        idle_offer_timeout: flags.idle_offer_timeout,
        preemption: flags.preemption.0.clone(),
        root_submissions: flags.root_submissions,
        roles: flags.roles.clone().map(|it| it.0),
        require_agent_domain: flags.require_agent_domain,
        state_quota: flags.state_quota.0.clone(),
        network_pool: flags.network_pool.0,
        strict_shares: flags.strict_shares,
        name_servers: host_name_servers(),
        ..MachineConfig::default()
    };
    config.secret_store = tepui_master_machine::config::SecretStore {
        principal: auth_config
            .requires_auth(Realm::Frameworks)
            .then(|| flags.secret_store_principal.as_str().into()),
        framework_name: flags.secret_store_framework.clone(),
    };
    config.master_info.domain = flags.domain.clone();
    let fault_domain = flags
        .domain
        .as_ref()
        .and_then(|it| it.fault_domain.as_ref());
    let allocator = &mut config.allocator;
    allocator.region = fault_domain.map(|it| it.region.name.clone());
    allocator.allocation_interval = flags.allocation_interval;
    allocator.fair_sharing_excluded = flags
        .fair_sharing_excluded_resource_names
        .iter()
        .cloned()
        .collect();
    allocator.min_allocatable = flags.min_allocatable_resources.0.clone();
    allocator.filter_gpu_resources = flags.filter_gpu_resources;
    config
}

impl MasterSettings {
    /// Returns the principals that are operators.
    pub(crate) fn operators(&self) -> OperatorSet {
        operator_set(&self.flags, &self.auth_config)
    }

    /// Validates the flags and their combinations. An invalid value is recorded in `errors` and
    /// replaced by a default, so that all errors are reported together. If there are errors, the
    /// result must not be used to start a master.
    pub(crate) fn from_flags(
        parsed: ParsedFlags<MasterFlags>,
        errors: &mut StartupErrors,
    ) -> MasterSettings {
        let ParsedFlags {
            flags,
            mut startup,
            errors: parse_errors,
        } = parsed;
        for error in parse_errors {
            errors.check(Err(error));
        }
        // The flag parser has already run the command and set `flags.ip`.
        let _ = flags.ip_discovery_command;
        if flags.max_executors_per_agent == Some(0) {
            errors.add(
                "--max_executors_per_agent=0: no agent would be offered; omit the flag for no limit",
            );
        }
        if flags.backup_command.is_some() && flags.backup_dir.is_none() {
            errors.add("--backup_command requires --backup_dir");
        }
        if (flags.replace_dead_master_after).is_some_and(|it| it < Duration::from_secs(10)) {
            errors.add(
                "--replace_dead_master_after: must be at least 10secs; omit the flag to disable it",
            );
        }
        let work_dir = flags.work_dir.clone().ok_or("--work_dir is required");
        let work_dir = errors.unwrap_or(work_dir, PathBuf::new());
        let reloader = Reloader::default();
        let security = errors.unwrap_or(peer_security(&flags, &reloader), PeerSecurity::Open);
        let (raft_listen, allow_raft_port_fallback) = errors.unwrap_or(
            raft_listen_address(&flags, &security),
            (SocketAddr::new(flags.ip, 0), true),
        );
        if flags.join.is_some() && !flags.peers.0.is_empty() {
            errors.add(
                "--join and --peers are mutually exclusive: --join joins an existing cluster, \
                 --peers bootstraps a new one",
            );
        }
        let is_new = flags.join.is_none() && !RaftStore::exists(&store_dir(&work_dir));
        errors.check(validate_quorum(&flags, is_new));
        if flags.authenticate_frameworks && flags.credentials.is_none() {
            errors.add(
                "--authenticate_frameworks requires --credentials, the path of a credentials file",
            );
        }
        let auth_config = build_auth_config(&flags);
        let auth_config = auth_config.with_client_certs(tls::client_cert_mode(&startup.common));
        auth_config.add_effective_flags(&mut startup.display_values);
        startup.warnings.extend(
            flags
                .acls
                .iter()
                .flat_map(|acls| acls.warnings(EnforcedBy::Master)),
        );
        startup.warnings.extend(cluster_key_warning(&flags));
        startup.warnings.extend(v0_warning(&flags, &auth_config));
        errors.check(check_whitelist_encoding(&flags));
        let tls = tls::listener_config(&startup.common, &reloader);
        let authenticator = auth_config.load_live(&reloader);
        let operators = operator_set(&flags, &auth_config);
        let authorizer = acl_file::load(
            flags.acls.as_ref(),
            EnforcedBy::Master,
            operators,
            &reloader,
        );
        MasterSettings {
            listen: SocketAddr::new(flags.ip, flags.port),
            raft_listen,
            allow_raft_port_fallback,
            peers: flags.peers.0.clone(),
            join: flags.join.clone().map(|it| it.0),
            peer_security: security,
            keys: errors.unwrap_or(
                encryption::read_keys(flags.encryption_key_file.as_deref()),
                Keyring::default(),
            ),
            work_dir,
            machine: build_machine_config(&flags, &auth_config),
            authenticator: errors.unwrap_or(
                authenticator,
                Reloadable::fixed(BasicAuthenticator::disabled()),
            ),
            auth_config,
            tls: errors.unwrap_or(tls, None),
            authorizer: errors.unwrap_or(authorizer, Reloadable::fixed(Authorizer::default())),
            reloader,
            whitelist: flags.whitelist.clone().filter(|it| it.as_os_str() != "*"),
            zookeeper: flags.zk.clone().map(|url| ZooKeeperSettings {
                url,
                session_timeout: flags.zk_session_timeout,
            }),
            flags,
            startup,
        }
    }

    /// Returns the files of both ports' certificates.
    pub(crate) fn certificate_files(&self) -> Vec<CertificateFile<'_>> {
        let mut files = CertificateFile::of(&self.startup.common);
        let own = self.flags.peer_tls_cert_file.iter();
        files.extend(own.map(|it| CertificateFile::Own("peer_tls_cert_file", it)));
        let trusted = self.flags.peer_tls_ca_file.iter();
        files.extend(trusted.map(|it| CertificateFile::Trusted("peer_tls_ca_file", it)));
        files
    }

    /// Returns the directory of the replicated state.
    pub(crate) fn store_dir(&self) -> PathBuf {
        store_dir(&self.work_dir)
    }

    /// Returns whether none of `--peers`, `--join` and `--zk` is set.
    pub(crate) fn is_standalone(&self) -> bool {
        self.peers.is_empty() && self.join.is_none() && self.zookeeper.is_none()
    }

    /// Returns the retention limits of the event history.
    pub(crate) fn history_limits(&self) -> RetentionLimits {
        RetentionLimits {
            max_age: self.flags.history_keep,
            max_bytes: self.flags.history_size.0,
        }
    }

    /// Returns the `host:port` at which clients reach this master.
    pub(crate) fn client_address(&self) -> String {
        self.machine.client_address()
    }

    /// Returns the `host:port` at which other masters reach this one: `--raft_advertise`, or else
    /// an address derived from `bound`.
    pub(crate) fn raft_address(&self, bound: SocketAddr) -> String {
        if let Some(advertised) = &self.flags.raft_advertise {
            return advertised.0.clone();
        }
        match (bound.ip().is_unspecified(), self.flags.advertise_ip) {
            (false, _) => bound.to_string(),
            (true, Some(ip)) => SocketAddr::new(ip, bound.port()).to_string(),
            (true, None) => format!("{}:{}", self.machine.master_info.hostname(), bound.port()),
        }
    }

    /// Returns the length of a Raft tick, and the minimum number of ticks without a heartbeat
    /// before an election.
    pub(crate) fn election_ticks(&self) -> (Duration, usize) {
        // A tick is 10 ms at the default timeout of 150 ms. The heartbeat interval is a fifth of
        // the timeout.
        let ticks = 15;
        (self.flags.election_timeout / ticks, ticks as usize)
    }

    /// Returns the addresses whose routes determine this master's own IP: the configured masters
    /// and ZooKeeper servers, then a placeholder for any other host.
    fn route_probe_targets(&self) -> Vec<String> {
        // An unassigned documentation address, which selects the default route.
        let default_route_probe = ["192.0.2.1:9".to_owned()];
        let join_target = self.join.iter().filter(|it| *it != "wait");
        let zookeeper = self.zookeeper.iter().flat_map(|it| it.url.servers());
        let configured = self.peers.iter().chain(join_target).chain(zookeeper);
        configured.chain(&default_route_probe).cloned().collect()
    }

    /// Fills in this master's `MasterInfo`, once the bound address is known.
    pub(crate) fn set_master_info(&mut self, bound: SocketAddr) {
        let flags = &self.flags;
        let advertised_ip = flags.advertise_ip.unwrap_or_else(|| {
            if bound.ip().is_unspecified() {
                detect_own_ip(&self.route_probe_targets()).unwrap_or(Ipv4Addr::LOCALHOST.into())
            } else {
                bound.ip()
            }
        });
        let port = flags.advertise_port.unwrap_or(bound.port());
        let hostname = match (&flags.hostname, bound.ip().is_unspecified()) {
            (Some(name), _) => name.clone(),
            (None, true) if flags.hostname_lookup => {
                default_hostname(advertised_ip, flags.advertise_ip.is_some())
            }
            (None, _) => advertised_ip.to_string(),
        };
        let capability =
            |kind: wire::master_info::capability::Type| wire::master_info::Capability {
                r#type: Some(kind as i32),
            };
        use wire::master_info::capability::Type;
        let info = &mut self.machine.master_info;
        // Mesos stores the address in network byte order, so the first octet is the lowest byte.
        info.ip = match advertised_ip {
            IpAddr::V4(it) => u32::from_le_bytes(it.octets()),
            IpAddr::V6(_) => 0,
        };
        info.port = port.into();
        info.pid = Some(format!("master@{}", SocketAddr::new(advertised_ip, port)));
        info.hostname = Some(hostname.clone());
        info.version = Some(version::MESOS.to_owned());
        info.address = Some(wire::Address {
            hostname: Some(hostname),
            ip: Some(advertised_ip.to_string()),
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
    use crate::flags::FLAG_TABLE;

    fn parse_settings(arguments: &[&str]) -> Result<MasterSettings, String> {
        let mut args = vec!["--work_dir=/tmp/x"];
        args.extend_from_slice(arguments);
        let parsed = FLAG_TABLE.parse(args, [], None).unwrap();
        let mut errors = StartupErrors::default();
        let settings = MasterSettings::from_flags(parsed, &mut errors);
        let result = errors.finish().map_err(|error| error.to_string());
        result.map(|()| settings)
    }

    /// `--quorum` must be the majority of the masters in `--peers`.
    #[test]
    fn quorum_must_match_peer_count() {
        let three = "--peers=127.0.0.1:1,127.0.0.1:2,127.0.0.1:3";
        let five = "--peers=127.0.0.1:1,127.0.0.1:2,127.0.0.1:3,127.0.0.1:4,127.0.0.1:5";
        for (flags, expected_error) in [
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
            (&["--quorum=0"], Some("1 for a single master")),
            (&["--quorum=1", three], Some("whose quorum is 2")),
            (&["--quorum=2", five], Some("5 masters, whose quorum is 3")),
        ] {
            match (parse_settings(flags), expected_error) {
                (Ok(_), None) => {}
                (Err(error), Some(fragment)) => {
                    assert!(error.contains(fragment), "{flags:?}: {error}")
                }
                (outcome, _) => panic!("{flags:?}: {:?}", outcome.err()),
            }
        }
    }

    #[test]
    fn all_flag_errors_are_reported_together() {
        let error = parse_settings(&[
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
    fn master_info_uses_advertised_address() {
        let mut settings = parse_settings(&["--advertise_port=99"]).unwrap();
        settings.set_master_info("127.0.0.1:5050".parse().unwrap());
        let info = &settings.machine.master_info;
        assert_eq!(info.pid(), "master@127.0.0.1:99");
        assert_eq!(info.ip, 16_777_343);
        assert_eq!(info.hostname(), "127.0.0.1");
    }

    #[test]
    fn errors_name_the_invalid_flag() {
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
            ("--max_executors_per_slave=0", "--max_executors_per_agent"),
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
            let error = parse_settings(&[flag]).unwrap_err();
            assert!(error.contains(name), "{flag}: {error}");
        }
    }
}
