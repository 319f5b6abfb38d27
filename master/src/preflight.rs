//! What stands in the way of a start, looked for without starting: ports, folders, files, the
//! other masters and ZooKeeper. Changes nothing.

use crate::{
    config::Settings,
    own_address,
    shell::{peers::bootstrap, zookeeper},
};
use std::net::{SocketAddr, TcpListener};
use tepui_replication::Store;
use tepui_server::{startup_errors::Problems, startup};

/// Writes down everything that a master with these settings would fail at.
pub(crate) async fn examine(settings: &Settings, wrong: &mut Problems) {
    startup::folder("work_dir", settings.flags.work_dir.as_deref(), wrong);
    startup::folder("log_dir", settings.start.common.log_dir.as_deref(), wrong);
    startup::port("port", settings.listen, wrong);
    let raft = settings.raft_listen;
    if !settings.any_raft_port {
        startup::port("raft_port", raft, wrong);
    }
    if let Some(path) = &settings.whitelist {
        startup::file("whitelist", path, wrong);
    }
    let store = settings.store();
    let has_store = Store::exists(&store);
    // Another port than the one asked for is known only when it is bound.
    let bound = match settings.any_raft_port {
        true => TcpListener::bind(SocketAddr::new(raft.ip(), 0)).and_then(|it| it.local_addr()),
        false => Ok(raft),
    };
    let own = own_address(settings, bound.unwrap_or(raft), has_store).await;
    let own = wrong.or(own, String::new());
    if let Some(zookeeper) = &settings.zookeeper
        && settings.join.is_none()
        && !has_store
        && !own.is_empty()
    {
        let store_id = bootstrap::drawn_store_id(&store).unwrap_or_default();
        wrong.check(zookeeper::ask(zookeeper, &store_id, &own, &settings.peers).await);
    }
}
