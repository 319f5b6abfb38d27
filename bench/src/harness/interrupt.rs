//! Ctrl-C: the first asks a run to end with what it has, the second ends the process.

use std::sync::{
    Once,
    atomic::{AtomicBool, Ordering},
};

static REQUESTED: AtomicBool = AtomicBool::new(false);
static INSTALL_HANDLER: Once = Once::new();

/// The code that shells give for a process that Ctrl-C ended.
pub(crate) const EXIT_INTERRUPTED: i32 = 130;

/// From now on the first Ctrl-C is noted, see [`asked`].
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

/// Whether the run is asked to end.
pub(crate) fn is_requested() -> bool {
    REQUESTED.load(Ordering::Relaxed)
}
