//! Ctrl-C handling: the first signal stops the run and keeps its results, and the second exits
//! immediately.

use std::sync::{
    Once,
    atomic::{AtomicBool, Ordering},
};

static REQUESTED: AtomicBool = AtomicBool::new(false);
static INSTALL_HANDLER: Once = Once::new();

/// The exit status that shells report for a process terminated by SIGINT.
pub(crate) const EXIT_INTERRUPTED: i32 = 130;

/// Installs the Ctrl-C handler; see [`is_requested`].
pub(crate) fn install_handler() {
    INSTALL_HANDLER.call_once(|| {
        std::thread::spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let Ok(runtime) = runtime else { return };
            runtime.block_on(async {
                if tokio::signal::ctrl_c().await.is_err() {
                    return;
                }
                REQUESTED.store(true, Ordering::Relaxed);
                eprintln!(
                    "interrupted: stopping with the results so far; press Ctrl-C again to exit \
                     immediately"
                );
                if tokio::signal::ctrl_c().await.is_ok() {
                    std::process::exit(EXIT_INTERRUPTED);
                }
            });
        });
    });
}

/// Returns whether Ctrl-C was pressed and the run should stop.
pub(crate) fn is_requested() -> bool {
    REQUESTED.load(Ordering::Relaxed)
}
