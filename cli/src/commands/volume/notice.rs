//! Tells the user which volumes a change releases or strands.

use super::catalog;
use crate::{Context, commands::service::client::MarathonClient};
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

/// What happens to the volumes of an agent that is removed.
#[derive(Clone, Copy)]
pub(crate) enum Stranding {
    /// Their services wait until the host returns with its disk.
    UntilReturn,
    /// Their services start again with empty ones.
    GivenUp,
}

/// Names the volumes on some agents on standard error. `agents` are IDs or hostnames. Returns whether
/// there are any, or may be.
pub(crate) async fn print_stranded(
    context: &Context,
    agents: &[&str],
    stranding: Stranding,
) -> bool {
    let mut volumes = match catalog::fetch_in_time(context).await {
        Ok(volumes) => volumes,
        Err(error) => {
            eprintln!("tepui: warning: cannot tell which volumes stay behind: {error:#}");
            return true;
        }
    };
    volumes.retain(|volume| {
        !volume.is_released()
            && (agents.contains(&volume.agent_id.as_str())
                || agents.contains(&volume.host.as_str()))
    });
    let (verb, outlook) = match stranding {
        Stranding::UntilReturn => (
            "strands",
            "a service waits for its volume until the host returns; `tepui volume wipe SERVICE` \
             starts it with an empty one",
        ),
        Stranding::GivenUp => ("gives up", "a service starts again with an empty volume"),
    };
    for volume in &volumes {
        eprintln!("tepui: warning: this {verb} {}", volume.describe());
    }
    if !volumes.is_empty() {
        eprintln!("tepui: {outlook}");
    }
    !volumes.is_empty()
}
