//! Decides which service or job a task belongs to. Lists, events, alerts and usage all ask here.
//!
//! The task itself says so, so that nothing else is stored, and tasks of earlier releases and of
//! Marathon and Chronos are recognized too. The look of its ID is never enough.

use crate::{
    encoded,
    services::{
        VERSION_VARIABLE,
        id::{service_id, service_prefix},
    },
};

/// The label with which any framework names the service of a task or an executor.
pub const SERVICE_LABEL: &str = "tepui.service";
/// The longest value of [`SERVICE_LABEL`] that counts.
pub const MAX_SERVICE_LABEL_BYTES: usize = 255;
/// Precedes a job's name in the names of its tasks.
pub const JOB_TASK_PREFIX: &str = "ChronosTask:";

/// What a task is an instance or a run of, within its framework.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Owner<'a> {
    /// A service of a service scheduler, by its [task ID prefix](service_prefix).
    Service(&'a str),
    /// A job, by its name.
    Job(&'a str),
    /// A service of another framework, by its [`SERVICE_LABEL`].
    LabeledService(&'a str),
    /// Neither a service nor a job: the tasks with this name.
    Named(&'a str),
}

impl<'a> Owner<'a> {
    /// Returns the owner of a task. `info` is its encoded `TaskInfo`.
    pub fn of_task(id: &'a str, name: &'a str, info: &'a [u8]) -> Owner<'a> {
        let job = name.strip_prefix(JOB_TASK_PREFIX);
        if let Some(job) = job.filter(|job| !job.is_empty()) {
            return Owner::Job(job);
        }
        if let Some(prefix) = service_prefix(id)
            && service_version(info).is_some()
        {
            return Owner::Service(prefix);
        }
        Owner::labeled(encoded::task_label(info, SERVICE_LABEL)).unwrap_or(Owner::Named(name))
    }

    /// Returns the service of an executor. `info` is its encoded `ExecutorInfo`.
    pub fn of_executor(id: &'a str, info: &'a [u8]) -> Option<Owner<'a>> {
        let pod = pod_prefix(id).filter(|_| !encoded::has_command(info));
        pod.map(Owner::Service)
            .or_else(|| Owner::labeled(encoded::executor_label(info, SERVICE_LABEL)))
    }

    /// A label cannot pass for the ID of a service scheduler's service, which starts with a slash.
    fn labeled(value: Option<&'a str>) -> Option<Owner<'a>> {
        let name = value?.trim_start_matches('/');
        (1..=MAX_SERVICE_LABEL_BYTES)
            .contains(&name.len())
            .then_some(Owner::LabeledService(name))
    }

    /// Returns the name that users know.
    pub fn name(self) -> String {
        match self {
            Owner::Service(prefix) => service_id(prefix),
            Owner::Job(name) | Owner::LabeledService(name) | Owner::Named(name) => name.to_owned(),
        }
    }

    /// Returns whether it is a service, of any framework.
    pub fn is_service(self) -> bool {
        matches!(self, Owner::Service(_) | Owner::LabeledService(_))
    }

    /// Returns the name if it is a service.
    pub fn service(self) -> Option<String> {
        self.is_service().then(|| self.name())
    }

    /// Returns the name if it is a job.
    pub fn job(self) -> Option<&'a str> {
        match self {
            Owner::Job(name) => Some(name),
            _ => None,
        }
    }

    /// Returns the field of task lists that has the [name](Owner::name).
    pub fn field(self) -> &'static str {
        match self {
            Owner::Service(_) | Owner::LabeledService(_) => "service",
            Owner::Job(_) => "job",
            Owner::Named(_) => "name",
        }
    }
}

/// Returns the version of the definition that a service's task was launched with.
pub fn service_version(info: &[u8]) -> Option<&str> {
    // `--env_vars_prefix` may precede the name.
    encoded::task_variable(info, |name| name.ends_with(VERSION_VARIABLE))
}

/// Returns the service's prefix in the ID of a pod's executor: `instance-PREFIX.UUID[.INCARNATION]`.
fn pod_prefix(executor_id: &str) -> Option<&str> {
    let (rest, last) = executor_id.strip_prefix("instance-")?.rsplit_once('.')?;
    let (prefix, uuid) = match last.parse::<u32>() {
        Ok(_) => rest.rsplit_once('.')?,
        Err(_) => (rest, last),
    };
    tepui_model::Uuid::parse(uuid).map(|_| prefix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use tepui_model::wire;

    const INSTANCE: &str = "instance-7b1c0e52-1111-4222-8333-444455556666";

    fn task_info(variable: &str, service_label: Option<&str>) -> Vec<u8> {
        let variables = vec![wire::environment::Variable {
            name: variable.to_owned(),
            value: Some("v1".to_owned()),
            ..Default::default()
        }];
        let label = service_label.map(|value| wire::Label {
            key: SERVICE_LABEL.to_owned(),
            value: Some(value.to_owned()),
        });
        let info = wire::TaskInfo {
            command: Some(wire::CommandInfo {
                environment: Some(wire::Environment { variables }),
                ..Default::default()
            }),
            labels: Some(wire::Labels {
                labels: label.into_iter().collect(),
            }),
            ..Default::default()
        };
        info.encode_to_vec()
    }

    #[test]
    fn a_services_task_has_its_id_and_its_version() {
        let (versioned, plain) = (task_info(VERSION_VARIABLE, None), task_info("HOME", None));
        let prefixed = task_info(&format!("X_{VERSION_VARIABLE}"), None);
        for (id, service) in [
            ("shop_web.@._app.3", Some("/shop/web")),
            ("a-b_c.d_e-f.v2.@._app.1", Some("/a-b/c.d/e-f.v2")),
            ("shop_pod.@.sidecar.1", Some("/shop/pod")),
            ("shop_web_preDeploy.@._app.1", Some("/shop/web")),
            ("pod.@.instance-a.2", Some("/pod")),
            ("pod.@.@.2", Some("/pod")),
            ("db.instance-1.@._app.1", Some("/db.instance-1")),
            ("ct:1:0:restart:web.@._app.1", None),
            ("web.1", None),
            ("db.instance-1._app.1", None),
            (".@._app.1", None),
            ("web.@._app.x", None),
        ] {
            let id = id.replace('@', INSTANCE);
            for info in [&versioned, &prefixed] {
                let owner = Owner::of_task(&id, "name", info);
                assert_eq!(owner.service().as_deref(), service, "{id}");
            }
            assert_eq!(Owner::of_task(&id, "name", &plain), Owner::Named("name"));
        }
    }

    #[test]
    fn a_jobs_task_has_its_name() {
        let owner = |name| Owner::of_task("ct:1700000000000:0:report:", name, &[]);
        assert_eq!(owner("ChronosTask:report"), Owner::Job("report"));
        assert_eq!(owner("report"), Owner::Named("report"));
        assert_eq!(owner("ChronosTask:"), Owner::Named("ChronosTask:"));
    }

    #[test]
    fn a_label_names_a_service_but_never_a_schedulers() {
        let too_long = "x".repeat(MAX_SERVICE_LABEL_BYTES + 1);
        for (label, service) in [
            ("cache", Some("cache")),
            ("/shop/web", Some("shop/web")),
            ("", None),
            (&too_long, None),
        ] {
            let info = task_info("HOME", Some(label));
            let owner = Owner::of_task("1", "name", &info);
            assert_eq!(owner.service().as_deref(), service, "{label}");
        }
        let info = task_info(VERSION_VARIABLE, Some("cache"));
        let id = format!("web.{INSTANCE}._app.1");
        assert_eq!(Owner::of_task(&id, "web", &info), Owner::Service("web"));
    }
}
