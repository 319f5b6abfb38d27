//! The rules that find a server's problems in its metrics. The leader applies them to itself for
//! its alerts, and `tepui doctor` to every master and agent.

use super::{
    alert::{Alert, AlertKind},
    metrics::Metrics,
    prometheus::encoder,
    system,
};
use crate::{flags::CommonFlags, security::certificates::CertificateFile};
use std::path::Path;

/// The server's clock.
pub const TIME: &str = "tepui/time_secs";
/// When the first of its certificates expires, or 0.
pub const CERTIFICATE_EXPIRY: &str = "tepui/certificate/expiry_secs";
/// 1 if the cluster renews that certificate.
pub const CERTIFICATE_MANAGED: &str = "tepui/certificate/managed";
/// The free space at a master's work directory.
pub const DISK_FREE: &str = "tepui/disk/free_bytes";
/// 1 while the syncs of a master's log are slow.
pub const DISK_SLOW: &str = "tepui/disk/slow";
/// A master's `--backup_interval`, or 0 if it takes no backups.
pub const BACKUP_INTERVAL: &str = "tepui/backup/interval_secs";
/// When its newest backup was taken, or 0.
pub const BACKUP_TIME: &str = "tepui/backup/time_secs";
/// 1 if its last backup failed.
pub const BACKUP_FAILED: &str = "tepui/backup/failed";

/// Clocks that differ by more than this start jobs and end leases noticeably early or late.
pub const MAX_CLOCK_SKEW_SECS: f64 = 10.0;
const DAY: f64 = 86_400.0;
/// Less than the 30 days before expiry at which ACME clients renew.
const CERTIFICATE_NOTICE_SECS: f64 = 14.0 * DAY;
const BACKUP_GRACE_SECS: f64 = 300.0;
/// The free disk space below which a master is in danger.
pub const MIN_FREE_BYTES: f64 = 512.0 * 1024.0 * 1024.0;

/// Returns the alert about a clock that is `ahead` seconds ahead of the leader's.
pub fn clock_alert(subject: &str, ahead: f64) -> Option<Alert> {
    let side = if ahead > 0.0 { "ahead of" } else { "behind" };
    let problem = format!(
        "the clock of {subject} is {:.0} s {side} the leader's",
        ahead.abs()
    );
    let remedy = "run an NTP client, such as chrony, on every host";
    (ahead.abs() > MAX_CLOCK_SKEW_SECS).then(|| Alert::warning(AlertKind::Clocks, problem, remedy))
}

/// Returns the alert about a master whose syncs are slow.
pub fn slow_disk_alert(subject: &str) -> Alert {
    let problem = format!("the disk of {subject} is slow: every sync takes over half a second");
    let remedy = "repair the disk that has its --work_dir, or move other work off it";
    Alert::warning(AlertKind::Disks, problem, remedy)
}

/// Adds the time, and the expiry of the certificate that ends first.
pub fn export_metrics(files: &[CertificateFile<'_>], metrics: &mut Metrics) {
    let first = files.iter().filter_map(|it| it.expiry());
    let first = first.min_by_key(|it| it.at);
    for (name, value) in [
        (TIME, system::now()),
        (CERTIFICATE_EXPIRY, first.map_or(0.0, |it| it.at as f64)),
        (
            CERTIFICATE_MANAGED,
            first.is_some_and(|it| it.is_managed).into(),
        ),
    ] {
        metrics.insert(name.to_owned(), value);
    }
}

/// Returns the metrics of a scheduler's certificates, as Prometheus text.
pub fn prometheus_text(flags: &CommonFlags) -> String {
    let (mut metrics, mut text) = (Metrics::new(), String::new());
    export_metrics(&CertificateFile::of(flags), &mut metrics);
    for (key, name) in [
        (
            CERTIFICATE_EXPIRY,
            "tepui_certificate_expiry_timestamp_seconds",
        ),
        (CERTIFICATE_MANAGED, "tepui_certificate_managed"),
    ] {
        encoder::write_header(&mut text, name, encoder::MetricType::Gauge, None);
        encoder::write_sample(&mut text, name, &[], metrics[key]);
    }
    text
}

/// Returns the free space of the file system that holds `dir`.
pub fn free_bytes(dir: &Path) -> Option<f64> {
    let stats = rustix::fs::statvfs(dir).ok()?;
    Some(stats.f_bavail.saturating_mul(stats.f_frsize) as f64)
}

/// Returns the problems in the metrics of `subject`, such as `master 10.0.0.1:5050`.
pub fn findings(subject: &str, metrics: &Metrics) -> Vec<Alert> {
    let value = |name: &str| metrics.get(name).copied().unwrap_or_default();
    let mut found = Vec::new();

    let (expiry, is_managed) = (value(CERTIFICATE_EXPIRY), value(CERTIFICATE_MANAGED) > 0.0);
    let left = expiry - value(TIME);
    let remedy = if is_managed {
        "see `journalctl -u tepui-host` on its host"
    } else {
        "replace the file that its --tls_* or --peer_tls_* flags name"
    };
    if expiry > 0.0 && left <= 0.0 {
        let problem = format!("a certificate of {subject} has expired");
        found.push(Alert::error(AlertKind::Certificates, problem, remedy));
    } else if expiry > 0.0 && !is_managed && left < CERTIFICATE_NOTICE_SECS {
        let when = match (left / DAY).ceil() {
            ..=1.0 => "a day".to_owned(),
            days => format!("{days} days"),
        };
        let problem = format!("a certificate of {subject} expires within {when}");
        found.push(Alert::warning(AlertKind::Certificates, problem, remedy));
    }

    let remedy = "its log has the reason; check --backup_dir and --backup_command";
    let (newest, max_age) = (
        value(BACKUP_TIME),
        2.0 * value(BACKUP_INTERVAL) + BACKUP_GRACE_SECS,
    );
    if value(BACKUP_FAILED) > 0.0 {
        let problem = format!("the last backup of {subject} failed");
        found.push(Alert::error(AlertKind::Backups, problem, remedy));
    } else if newest > 0.0 && value(TIME) - newest > max_age {
        let problem = format!("the next backup of {subject} is overdue");
        found.push(Alert::warning(AlertKind::Backups, problem, remedy));
    }

    if metrics
        .get(DISK_FREE)
        .is_some_and(|it| *it < MIN_FREE_BYTES)
    {
        let problem = format!("{subject} has less than 512 MiB of free disk space");
        let remedy = "free some, because it stops when its disk is full and its reserve is used up";
        found.push(Alert::warning(AlertKind::Disks, problem, remedy));
    }
    if value(DISK_SLOW) > 0.0 {
        found.push(slow_disk_alert(subject));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(values: &[(&str, f64)]) -> Vec<String> {
        let values = values.iter().chain(&[(TIME, 100.0 * DAY)]);
        let metrics = values.map(|(name, it)| ((*name).to_owned(), *it));
        let found = findings("m", &metrics.collect());
        found.into_iter().map(|it| it.problem).collect()
    }

    #[test]
    fn only_a_supplied_certificate_gives_notice() {
        let at = |day: f64, managed| {
            problems(&[
                (CERTIFICATE_EXPIRY, day * DAY),
                (CERTIFICATE_MANAGED, managed),
            ])
        };
        assert!(at(0.0, 0.0).is_empty() && at(115.0, 0.0).is_empty() && at(100.1, 1.0).is_empty());
        assert_eq!(at(102.5, 0.0), ["a certificate of m expires within 3 days"]);
        assert_eq!(at(99.0, 1.0), ["a certificate of m has expired"]);
    }

    #[test]
    fn a_backup_that_hangs_is_overdue() {
        let taken = |day: f64| problems(&[(BACKUP_INTERVAL, DAY), (BACKUP_TIME, day * DAY)]);
        assert!(taken(98.0).is_empty());
        assert_eq!(taken(97.0), ["the next backup of m is overdue"]);
    }

    #[test]
    fn a_server_without_these_metrics_has_no_findings() {
        assert!(problems(&[]).is_empty());
        assert_eq!(problems(&[(DISK_FREE, 0.0), (BACKUP_FAILED, 1.0)]).len(), 2);
    }
}
