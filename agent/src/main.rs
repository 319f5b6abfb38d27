//! The `tepui-agent` binary.

use std::{process::ExitCode, thread::available_parallelism};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Use half as many worker threads as CPUs: the agent is mostly idle, the CPUs are for its
    // tasks, and every extra thread costs wakeups.
    let processors = available_parallelism().map_or(1, usize::from);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(processors.div_ceil(2))
        .enable_all()
        .build();
    match runtime {
        Ok(runtime) => runtime.block_on(tepui_agent::run()),
        Err(error) => {
            eprintln!("tepui-agent: cannot start: {error}");
            ExitCode::FAILURE
        }
    }
}
