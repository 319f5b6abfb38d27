//! Derives the service or job that a task belongs to from the task's ID.
//!
//! The built-in schedulers, like Marathon and Chronos, put the name into every task ID, so nothing
//! has to be stored for a task, and tasks of earlier releases are recognized too.

use crate::services::id::{service_id, service_prefix};

/// Returns the ID of the service that a task belongs to: `/shop/web` for
/// `shop_web.instance-<uuid>._app.1`. A pod's tasks have their container's name instead of `_app`.
pub fn service_of(task_id: &str) -> Option<String> {
    service_prefix(task_id).map(service_id)
}

/// Returns the name of the job that a task belongs to: `report` for
/// `ct:<due>:<attempt>:report:<arguments>`.
pub fn job_of(task_id: &str) -> Option<&str> {
    let mut parts = task_id.strip_prefix("ct:")?.split(':');
    let is_number = |it: &str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_digit());
    parts.next().filter(|it| is_number(it))?;
    parts.next().filter(|it| is_number(it))?;
    parts.next().filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_services_and_jobs_by_task_id() {
        let instance = "instance-7b1c0e52-1111-4222-8333-444455556666";
        for (id, service, job) in [
            ("shop_web.@._app.3", Some("/shop/web"), None),
            ("a-b_c.d_e-f.v2.@._app.1", Some("/a-b/c.d/e-f.v2"), None),
            ("shop_pod.@.sidecar.1", Some("/shop/pod"), None),
            ("shop_web_preDeploy.@._app.1", Some("/shop/web"), None),
            ("pod.@.instance-a.2", Some("/pod"), None),
            ("pod.@.@.2", Some("/pod"), None),
            ("db.instance-1.@._app.1", Some("/db.instance-1"), None),
            ("ct:1700000000000:0:report:", None, Some("report")),
            ("ct:1700000000000:2:a_b.c-d:x:y", None, Some("a_b.c-d")),
            ("ct:1:0:restart:web.@._app.1", None, Some("restart")),
            ("ct:1:0:old", None, Some("old")),
            ("web.1", None, None),
            ("db.instance-1._app.1", None, None),
            (".@._app.1", None, None),
            ("web.@._app.x", None, None),
            ("ct:1", None, None),
            ("ct:a:b:c:", None, None),
            ("ct:1:0::", None, None),
        ] {
            let id = id.replace('@', instance);
            assert_eq!(service_of(&id).as_deref(), service, "{id}");
            assert_eq!(job_of(&id), job, "{id}");
        }
    }
}
