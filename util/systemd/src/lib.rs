//! Notifications to systemd, for units of `Type=notify`.

use sd_notify::NotifyState;

/// Tells systemd that this server has started, which completes `systemctl start`. Does nothing
/// outside a unit.
///
/// A server is ready once it has accepted its configuration and bound its ports. It must not wait
/// for other hosts first: they may be started later.
pub fn notify_ready() {
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(%error, "cannot notify systemd through NOTIFY_SOCKET");
    }
}
