//! Measures what the agent's containers and volumes hold on disk, and finds their teams.

use crate::{nested, resources::file_system, shell::container_spec::volume_path};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};
use tepui_agent_machine::{
    disk_ledger::{ContainerUsage, DiskScan, MeasuredDir, VolumeUsage},
    disk_pressure::DiskAmount,
    model::{Resource, wire},
    output::AgentView,
};
use tepui_containerizer::ContainerFiles;
use tepui_protocol::volumes::MeasuredVolume;
use tepui_safe_fs::SafeDir;
use tepui_service::auth::teams::Directory;

/// The named volumes of the Docker engine that containers have used, with their teams. They outlive
/// their containers, and are not among the agent's resources.
pub(super) type EngineVolumes = BTreeMap<PathBuf, Option<String>>;

/// What a scan covers.
pub(super) struct ScanInput<'a> {
    pub(super) view: &'a AgentView,
    pub(super) containers: &'a [ContainerFiles],
    /// `None` while teams are off.
    pub(super) directory: Option<&'a Directory>,
    pub(super) work_dir: &'a Path,
    /// The directories whose file systems can be under pressure.
    pub(super) monitored_dirs: &'a [PathBuf],
}

impl ScanInput<'_> {
    /// Returns the scan, and the persistent volumes as the masters are told. Blocks on disk I/O.
    pub(super) fn measure(
        &self,
        engine_volumes: &mut EngineVolumes,
    ) -> (DiskScan, Vec<MeasuredVolume>) {
        // First, so that the directories include all that the free space lacks.
        let file_systems = (self.monitored_dirs.iter()).filter_map(|dir| file_system(dir));
        let file_systems: BTreeMap<_, _> = file_systems.collect();
        let containers = self.measure_containers(engine_volumes);
        let persistent =
            (self.view.total.iter()).filter_map(|resource| self.measure_volume(resource));
        let (mut volumes, reported): (Vec<_>, Vec<_>) = persistent.unzip();
        // Such a volume can be deleted, or be a mount of another file system.
        engine_volumes.retain(|path, _| {
            file_system(path).is_some_and(|(device, _)| file_systems.contains_key(&device))
        });
        volumes.extend(engine_volumes.iter().filter_map(|(path, team)| {
            Some(VolumeUsage {
                dir: measure_dir(path)?,
                team: team.clone(),
                size_bytes: 0,
            })
        }));
        let scan = DiskScan {
            containers,
            volumes,
            file_systems,
        };
        (scan, reported)
    }

    fn measure_containers(&self, engine_volumes: &mut EngineVolumes) -> Vec<ContainerUsage> {
        let teams = self.teams_by_container();
        let mut containers = BTreeMap::<&str, ContainerUsage>::new();
        // Parents come first.
        for files in self.containers {
            let id = files.container_id.as_str();
            let team = teams.get(top_level(id)).cloned();
            let usage = if nested::is_launched(id) {
                // One that was launched through the API is charged to its parent, if it has one.
                containers.get_mut(top_level(id))
            } else {
                Some(containers.entry(id).or_insert(ContainerUsage {
                    id: id.to_owned(),
                    team: team.clone(),
                    request_bytes: files.request_bytes,
                    is_stopping: files.is_killed || files.has_ended,
                    ..ContainerUsage::default()
                }))
            };
            let Some(usage) = usage else { continue };
            usage
                .dirs
                .extend(files.dirs.iter().filter_map(|dir| measure_dir(dir)));
            let volumes = files.volumes.iter().chain(&files.engine_volumes);
            usage
                .volumes
                .extend(volumes.map(|path| path.to_string_lossy().into_owned()));
            engine_volumes.extend(
                files
                    .engine_volumes
                    .iter()
                    .map(|path| (path.clone(), team.clone())),
            );
        }
        containers.into_values().collect()
    }

    /// Returns the team of each top-level container that has one.
    fn teams_by_container(&self) -> BTreeMap<&str, String> {
        let tasks = self
            .view
            .frameworks
            .iter()
            .flat_map(|framework| &framework.tasks);
        let tasks = tasks.map(|view| (&view.task.container_id, &view.task.resources));
        let executors = (self.view.executors.iter())
            .map(|executor| (&executor.container_id, &executor.resources));
        let teams = tasks.chain(executors).filter_map(|(id, resources)| {
            let role = resources.first()?.allocation_info.as_ref()?.role();
            Some((top_level(id), self.team_of_role(role)?))
        });
        teams.collect()
    }

    fn team_of_role(&self, role: &str) -> Option<String> {
        self.directory?.team_of_role(role).map(str::to_owned)
    }

    /// Measures a resource, if it is a persistent volume.
    fn measure_volume(&self, resource: &wire::Resource) -> Option<(VolumeUsage, MeasuredVolume)> {
        let volume = Resource::from_wire(resource).ok()?;
        let path = volume_path(&volume, self.work_dir)?;
        let dir = measure_dir(&path).unwrap_or_else(|| MeasuredDir {
            path: path.to_string_lossy().into_owned(),
            device: 0,
            used: DiskAmount::default(),
        });
        let reported = MeasuredVolume {
            id: volume.persistence_id()?.to_string(),
            role: volume.reservation_role()?.to_string(),
            used_bytes: dir.used.bytes,
        };
        let usage = VolumeUsage {
            dir,
            team: self.team_of_role(&reported.role),
            size_bytes: (resource.scalar.as_ref()?.value * (1 << 20) as f64) as u64,
        };
        Some((usage, reported))
    }
}

fn top_level(container_id: &str) -> &str {
    container_id.split('.').next().unwrap_or(container_id)
}

fn measure_dir(path: &Path) -> Option<MeasuredDir> {
    let usage = SafeDir::open(path).ok()?.measure(u64::MAX);
    Some(MeasuredDir {
        path: path.to_string_lossy().into_owned(),
        device: usage.device,
        used: DiskAmount {
            bytes: usage.bytes,
            inodes: usage.inodes,
        },
    })
}
