//! The `preDeploy` field of apps and pods, and the definition that its command runs with.

use super::{
    App, CheckCommand, Container, Pod, PodContainer, UnreachableStrategy, UpgradeStrategy,
    VolumeKind, build_pod::with_pod,
};
use serde::Serialize;

/// A command that runs to completion once for each new version, before it gets instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PreDeploy {
    /// The shell command. `None`, which a pod cannot have, is the service's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cmd: Option<String>,
    /// In a pod, the container that runs it. `None` is the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
}

/// Returns whether instances hold a volume, so that nothing else can mount it beside them.
fn is_held_by_instances(kind: &VolumeKind) -> bool {
    matches!(kind, VolumeKind::Persistent(_) | VolumeKind::External(_))
}

impl App {
    /// Returns the definition whose one instance runs the `preDeploy` command. It has the image,
    /// variables, secrets, files, networks and constraints of this one, but no ports, checks or
    /// volumes that hold data.
    pub(crate) fn pre_deploy_run(&self) -> Option<App> {
        let pre_deploy = self.pre_deploy.as_ref()?;
        let container = self.container.clone().map(|mut it| {
            it.volumes.retain(|it| !is_held_by_instances(&it.kind));
            Container {
                port_mappings: it.port_mappings.map(|_| Vec::new()),
                ..it
            }
        });
        let run = App {
            id: self.id.pre_deploy_run(),
            instances: 1,
            daemon: false,
            autoscale: None,
            stateful: false,
            pre_deploy: None,
            routes: Vec::new(),
            executor: String::new(),
            port_definitions: self.port_definitions.as_ref().map(|_| Vec::new()),
            container,
            health_checks: Vec::new(),
            readiness_checks: Vec::new(),
            check: None,
            dependencies: Vec::new(),
            upgrade: UpgradeStrategy::default(),
            unreachable: UnreachableStrategy::Disabled,
            ..self.clone()
        };
        Some(match &self.pod {
            Some(pod) => with_pod(run, pre_deploy.reduce(pod)?),
            None if pre_deploy.cmd.is_none() => run,
            None => App {
                cmd: pre_deploy.cmd.clone(),
                args: Vec::new(),
                ..run
            },
        })
    }
}

impl PreDeploy {
    /// Returns the container that runs the command, or `None` if the pod has none of that name.
    pub(super) fn container_in<'a>(&self, pod: &'a Pod) -> Option<&'a PodContainer> {
        let mut containers = pod.containers.iter();
        containers.find(|it| self.container.as_ref().is_none_or(|name| *name == it.name))
    }

    /// Returns the pod with only the container that runs the command.
    fn reduce(&self, pod: &Pod) -> Option<Pod> {
        let mut reduced = pod.clone();
        (reduced.volumes).retain(|it| !it.kind.as_ref().is_some_and(is_held_by_instances));
        let mut container = PodContainer {
            command: Some(CheckCommand::Shell(self.cmd.clone()?)),
            endpoints: Vec::new(),
            health_check: None,
            ..self.container_in(pod)?.clone()
        };
        (container.volume_mounts).retain(|it| reduced.volume(&it.name).is_some());
        reduced.containers = vec![container];
        Some(reduced)
    }
}
