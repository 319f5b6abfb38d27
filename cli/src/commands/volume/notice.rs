//! Tells the user which volumes a change releases.

use super::catalog;
use crate::commands::service::client::MarathonClient;
use std::collections::BTreeSet;

/// Names the volumes of `services` on standard error, before a change that deletes those services.
pub(crate) async fn print(client: &MarathonClient, services: &[&str], is_dry_run: bool) {
    if services.is_empty() {
        return;
    }
    let verb = if is_dry_run {
        "would release"
    } else {
        "releases"
    };
    let (volumes, info) = tokio::join!(
        catalog::fetch_in_time(client.context()),
        client.fetch_info()
    );
    let mut volumes = match volumes {
        Ok(volumes) => volumes,
        Err(error) => {
            let services = services.join(", ");
            return eprintln!(
                "tepui: warning: this {verb} the volumes of {services}, which cannot be listed: \
                 {error:#}"
            );
        }
    };
    let framework = info["frameworkId"].as_str();
    volumes.retain(|it| {
        services.contains(&it.service.as_str())
            && !it.is_released()
            && framework.is_none_or(|id| id == it.framework_id)
    });
    for volume in &volumes {
        eprintln!("tepui: warning: this {verb} {}", volume.describe());
    }
    for service in BTreeSet::from_iter(volumes.iter().map(|it| &it.service)) {
        print_remedy(service);
    }
}

/// Says how to get the released volumes of a service back.
pub(crate) fn print_remedy(service: &str) {
    eprintln!(
        "tepui: released data is kept, for 24 hours by default; `tepui volume restore {service}` \
         brings it back"
    );
}
