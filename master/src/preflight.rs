//! Preflight checks for `--check`: ports, directories, files, the other masters and ZooKeeper. The
//! checks neither start the master nor modify anything.

use crate::{
    config::MasterSettings,
    resolve_raft_address,
    shell::{peers::bootstrap, zookeeper},
};
use std::net::{SocketAddr, TcpListener};
use tepui_replication::RaftStore;
use tepui_service::{security::certificates, startup, startup_errors::StartupErrors};

/// Records in `errors` every problem that would prevent a master with these settings from starting.
pub(crate) async fn run_checks(settings: &MasterSettings, errors: &mut StartupErrors) {
    startup::check_dir("work_dir", settings.flags.work_dir.as_deref(), errors);
    startup::check_dir(
        "log_dir",
        settings.startup.common.log_dir.as_deref(),
        errors,
    );
    startup::check_dir("backup_dir", settings.flags.backup_dir.as_deref(), errors);
    certificates::check_expiry(&settings.certificate_files(), errors);
    startup::check_port("port", settings.listen, errors);
    let raft_listen = settings.raft_listen;
    if !settings.allow_raft_port_fallback {
        startup::check_port("raft_port", raft_listen, errors);
    }
    if let Some(path) = &settings.whitelist {
        startup::check_file("whitelist", path, errors);
    }
    let store = settings.store_dir();
    let has_store = RaftStore::exists(&store);
    // A fallback port is known only after binding it.
    let bound = if settings.allow_raft_port_fallback {
        TcpListener::bind(SocketAddr::new(raft_listen.ip(), 0)).and_then(|it| it.local_addr())
    } else {
        Ok(raft_listen)
    };
    let raft_address =
        resolve_raft_address(settings, bound.unwrap_or(raft_listen), has_store).await;
    let raft_address = errors.unwrap_or(raft_address, String::new());
    if let Some(zookeeper) = &settings.zookeeper
        && settings.join.is_none()
        && !has_store
        && !raft_address.is_empty()
    {
        let store_id = bootstrap::read_reserved_store_id(&store).unwrap_or_default();
        errors.check(
            zookeeper::check_zookeeper_path(zookeeper, &store_id, &raft_address, &settings.peers)
                .await,
        );
    }
}
