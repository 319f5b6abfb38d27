//! Places containers in the shared parent cgroup, next to process tasks and on the same terms.

use super::{DockerBackend, create_request::CreateRequest, engine::EngineClient};
use crate::cgroups::{self, shared_parent::SharedParent};
use bollard::models::{
    ContainerUpdateBody, HostConfig, SystemInfoCgroupDriverEnum as CgroupDriver,
};

/// Gives the container this parent, unless the task names another. The container stays in the
/// engine's default parent if the engine does not tell its cgroup driver, or if that takes only
/// slices and the parent is none.
pub(super) async fn place_in(
    parent: &SharedParent,
    client: &EngineClient,
    request: &mut CreateRequest,
) {
    if let Ok(settings) = client.settings().await {
        set_parent(parent, request, settings.cgroup_driver);
    }
}

fn set_parent(parent: &SharedParent, request: &mut CreateRequest, driver: Option<CgroupDriver>) {
    let host = request.host_config();
    host.cgroup_parent = match driver {
        _ if host.cgroup_parent.is_some() => return,
        Some(CgroupDriver::SYSTEMD) if parent.slice().is_some() => Some(parent.name().to_owned()),
        Some(CgroupDriver::CGROUPFS) => Some(format!("/{}", parent.name())),
        _ => return,
    };
    // Becomes `memory.low`. Without it, this task would lose memory before tasks that may burst.
    if parent.is_v2() {
        host.memory_reservation = host.memory_reservation.or(host.memory);
    }
}

/// Repeats the memory limits in an update that leaves them alone. Docker 20.10 would pass a limit
/// of 0, which newer releases of runc refuse on cgroup v2 because the container has a swap limit.
pub(super) fn repeat_memory_limits(update: &mut ContainerUpdateBody, host: &HostConfig) {
    if update.memory.is_none() {
        (update.memory, update.memory_swap) = (host.memory, host.memory_swap);
    }
}

impl DockerBackend {
    /// Gives a running container in the shared parent the CPU weight of a process task with these
    /// shares. The API takes only shares, and does not tell how the runtime converts them.
    pub(super) async fn correct_cpu_weight(&self, name: &str, pid: u32, shares: Option<i64>) {
        let weight = self
            .shared_parent
            .as_ref()
            .and_then(|it| it.cpu_weight_of(pid));
        let shares = shares.and_then(|it| u64::try_from(it).ok());
        let Some(shares) = shares.zip(weight).and_then(|(s, w)| corrected_shares(s, w)) else {
            return;
        };
        // Through the engine, because systemd would undo a write to `cpu.weight`.
        let mut update = ContainerUpdateBody {
            cpu_shares: Some(shares as i64),
            ..Default::default()
        };
        if let Ok(inspect) = self.client.inspect(name).await {
            repeat_memory_limits(&mut update, &inspect.host_config.unwrap_or_default());
        }
        let updated = self.client.call("update", async |docker| {
            docker.update_container(name, update).await
        });
        if let Err(error) = updated.await {
            tracing::warn!(container = name, %error, "failed to correct the container's CPU weight");
        }
    }
}

/// The conversion of newer releases of runc and crun, before they round up. It maps 1024 shares to
/// the default weight of 100, but twice the shares to only 1.7 times the weight.
fn logarithmic_weight(shares: u64) -> f64 {
    let log = (shares.clamp(2, 262_144) as f64).log2();
    10_f64.powf((log * log + 125.0 * log) / 612.0 - 7.0 / 34.0)
}

/// Returns the shares that yield the proportional weight of `shares`, if `actual_weight` shows that
/// the runtime converts logarithmically.
fn corrected_shares(shares: u64, actual_weight: u64) -> Option<u64> {
    let weight = cgroups::shares_to_weight(shares);
    let is_logarithmic = (logarithmic_weight(shares) - actual_weight as f64).abs() <= 1.0;
    if shares == 0 || actual_weight == weight || !is_logarithmic {
        return None;
    }
    // Aim between two integers, so that rounding errors do not matter.
    (2..=262_144).find(|it| logarithmic_weight(*it) >= weight as f64 - 0.5)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens the shared parent in a directory that has these files.
    fn shared_parent(files: &[&str]) -> SharedParent {
        let mount = tempfile::tempdir().expect("a temporary directory");
        for file in files.iter().map(|it| mount.path().join(it)) {
            std::fs::create_dir_all(file.parent().expect("a parent")).expect("create");
            std::fs::write(file, "cpu memory").expect("write");
        }
        let parent = SharedParent::open(mount.path(), Some("tepui"));
        parent.expect("open").expect("used")
    }

    #[test]
    fn parent_depends_on_the_host_the_driver_and_the_task() {
        let slice = &shared_parent(&["cgroup.controllers", "init.scope/cgroup.procs"]);
        let v2 = &shared_parent(&["cgroup.controllers"]);
        let v1 = &shared_parent(&["cpu/cgroup.procs"]);
        let (systemd, cgroupfs) = (CgroupDriver::SYSTEMD, CgroupDriver::CGROUPFS);
        for (host, driver, own, parent, reservation) in [
            (slice, systemd, None, Some("tepui.slice"), Some(64)),
            (slice, cgroupfs, None, Some("/tepui.slice"), Some(64)),
            (slice, CgroupDriver::NONE, None, None, None),
            (slice, cgroupfs, Some("batch"), Some("batch"), None),
            (v2, cgroupfs, None, Some("/tepui"), Some(64)),
            (v1, cgroupfs, None, Some("/tepui"), None),
            (v1, cgroupfs, Some("batch"), Some("batch"), None),
            (v1, systemd, None, None, None),
        ] {
            let mut request = CreateRequest::default();
            request.host_config().memory = Some(64);
            request.host_config().cgroup_parent = own.map(str::to_owned);
            set_parent(host, &mut request, Some(driver));
            assert_eq!(request.host_config().cgroup_parent.as_deref(), parent);
            assert_eq!(request.host_config().memory_reservation, reservation);
        }
    }

    #[test]
    fn logarithmic_weights_are_corrected_and_others_are_not() {
        let runtime = |shares| logarithmic_weight(shares).ceil() as u64;
        assert_eq!([102, 512, 2048].map(runtime), [17, 59, 174]);
        for shares in [3, 10, 102, 512, 1024, 2048, 65_536, 200_000] {
            let weight = cgroups::shares_to_weight(shares);
            let corrected = corrected_shares(shares, runtime(shares)).expect("differs");
            // runc maps the minimum to 1 without the formula.
            assert_eq!(
                if corrected == 2 {
                    1
                } else {
                    runtime(corrected)
                },
                weight
            );
            assert_eq!(corrected_shares(shares, weight), None);
        }
        assert_eq!(corrected_shares(1024, 500), None);
    }
}
