//! `tepui-shim`: the parent process and supervisor of one process task.
//!
//! Each task has its own shim, which takes over the duties that must survive an agent crash: it
//! forks the task into its own namespaces and cgroups, copies its output to size-limited files,
//! enforces the kill grace period and the completion deadline, kills the whole process tree, and
//! writes the exit status to a file. The agent need not be running when the task exits.
//!
//! Because there is one per task, the shim is kept small: one thread, no async runtime, a single
//! copy buffer, and only short-lived allocations after startup. [`protocol`] describes its files.
//!
//! ```text
//! tepui-shim ready PADDING   fork a shim for each requested task; see fork_server
//! tepui-shim relay DIR       copy the output of the Docker container named in DIR/relay; see relay
//! tepui-shim exec            run a command in a task's namespaces; reads the spec from stdin
//! tepui-shim session         run an interactive command in a task; see session
//! tepui-shim mpi ...         start MPI ranks in the members of a gang; see mpi
//! tepui-shim pause           sleep until terminated, as the holder of a network namespace
//! tepui-shim probe           print the namespaces that this user can create: `mount pid`
//! tepui-shim probe DIR       exit with 0 if overlayfs takes an idmapped DIR/lower; see root_fs
//! ```
//!
//! # Invariants
//!
//! - The task does not run until it is recorded in `state`, so a restarted agent always finds it.
//! - Once `exit` exists, no process of the task is left.
//! - A task with a pid namespace never outlives the shim, which is the init of that namespace: when
//!   the shim dies, even by SIGKILL, the kernel kills every process in it. Without a pid namespace
//!   only the task's main process dies with the shim, and the fork server kills the rest.

#![allow(unsafe_code)]

mod adoption;
mod cgroup_view;
mod child;
mod chunk;
mod exec;
mod fork_server;
mod hooks;
mod index_file;
mod interleave_index;
mod logs;
mod mpi;
mod namespaces;
mod network;
mod packets;
mod pid_range;
mod process_tree;
mod protocol;
mod readers;
mod relay;
mod requests;
mod restrictions;
mod root_fs;
mod session;
mod stdio;
mod supervise;
mod sys;
mod terminal;
mod time_index;
mod user_namespace;

use std::process::exit;

fn main() {
    let mut arguments = std::env::args_os().skip(1);
    let mode = arguments.next().unwrap_or_default();
    // This mode is a part of the task, and keeps its umask and descriptors.
    if mode == "mpi" {
        exit(mpi::run(&Vec::from_iter(arguments)));
    }
    // The shim's files are private by default; the task gets its own umask. SAFETY: the call takes
    // no pointers.
    unsafe { libc::umask(0o077) };
    sys::close_inherited_fds();
    let exit_code = match (mode.to_str(), arguments.next(), arguments.next()) {
        // The second argument is padding that reserves space for the process title.
        (Some("ready"), Some(_), None) => fork_server::run(),
        (Some("relay"), Some(dir), None) => relay::run(dir),
        (Some("exec"), None, None) => exec::run(),
        (Some("session"), None, None) => session::run(),
        (Some("pause"), None, None) => network::pause(),
        (Some("probe"), None, None) => exec::probe_namespaces(),
        (Some("probe"), Some(dir), None) => exec::probe_mapped_layers(dir),
        (Some("--version"), None, None) => {
            let commit = tepui_commit::commit!();
            println!("tepui-shim {} ({commit})", env!("CARGO_PKG_VERSION"));
            0
        }
        _ => {
            eprintln!(
                "usage: tepui-shim ready PADDING | relay DIR | exec < SPEC | session | pause | \
                 probe [DIR] | mpi ... | --version"
            );
            2
        }
    };
    exit(exit_code);
}
