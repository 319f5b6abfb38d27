//! Alerts about load balancers, DNS servers and Consul bridges that do not serve the current
//! endpoint table.

use super::context::AppContext;
use std::collections::BTreeMap;
use tepui_endpoints::consumers;
use tepui_service::observability::{
    alert::{Alert, AlertKind, AlertLevel, Subject},
    system,
};

/// Limits on what an alert quotes, since clients choose these texts.
const MAX_NAMES: usize = 3;
const MAX_NAME_CHARS: usize = 80;
const MAX_KEPT_ALERTS: usize = 8;

pub(super) fn collect(app: &AppContext) -> Vec<Alert> {
    let Some(replica) = app.replica.get() else {
        return Vec::new();
    };
    let state = replica.committed_state();
    // Float-to-integer casts saturate.
    let lagging = consumers::lagging_balancers(&state, system::now() as u64);
    let mut alerts = Vec::new();
    for (names, problem) in [
        (lagging.lost, "lost contact with the masters"),
        (lagging.stale, "a stale endpoint table"),
    ] {
        let subject = match names.len() {
            0 => continue,
            1 => format!("load balancer {} has", join(&names)),
            _ => format!("load balancers {} have", join(&names)),
        };
        let message = format!("{subject} {problem}, and may route to tasks that have ended");
        let alert = alert(AlertLevel::Error, message, names.len());
        alerts.push(alert.with_remedy("see `journalctl -u tepui-lb` on its host"));
    }
    let mut by_table = BTreeMap::<_, Vec<_>>::new();
    for (name, kept) in consumers::kept_tables(&state) {
        let names = by_table.entry((kept.is_restore, shorten(&kept.id)));
        names.or_default().push(name);
    }
    for ((is_restore, id), names) in by_table.into_iter().take(MAX_KEPT_ALERTS) {
        let (level, what) = if is_restore {
            (AlertLevel::Warning, "endpoints from before the restore are")
        } else {
            (
                AlertLevel::Error,
                "the endpoint table of another cluster is",
            )
        };
        let problem = format!("{what} still served by {}", join(&names));
        let remedy = format!(
            "to serve only this cluster's endpoints, run `tepui discovery accept --replace {id}`"
        );
        alerts.push(alert(level, problem, names.len()).with_urgent_remedy(&remedy));
    }
    alerts
}

fn shorten(text: &str) -> String {
    text.chars().take(MAX_NAME_CHARS).collect()
}

fn join(names: &[&str]) -> String {
    let shown: Vec<String> = names.iter().take(MAX_NAMES).map(|it| shorten(it)).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

fn alert(level: AlertLevel, problem: String, count: usize) -> Alert {
    Alert::new(level, AlertKind::Balancers, Subject::masters(), problem).counted(count, None)
}
