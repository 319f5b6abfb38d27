//! `tepui-shim`: the parent of one process task.
//!
//! There is one shim per task, and the agent may die. The shim holds what must not be lost
//! with the agent: it forks the task into its own namespaces and cgroups, copies its output
//! into files of bounded size, keeps its grace and completion deadlines, kills the whole
//! process tree and leaves the exit status in a file. Nobody needs to be there to read it.
//!
//! It is kept small on purpose, since there is one per task: one thread, no runtime, no
//! buffers but one, no allocation after the start. [`protocol`] describes its files.
//!
//! ```text
//! tepui-shim ready ROOM   wait for tasks and fork a shim for each; see ready
//! tepui-shim relay DIR    copy the output of the Docker container of DIR/relay; see relay
//! tepui-shim exec         run a command beside a task; the spec comes on stdin
//! tepui-shim probe        print what this kernel and user allow: `pid mount`
//! ```
//!
//! # Invariants
//!
//! - The task does not run before `state` names it, so a restarted agent finds it.
//! - When `exit` is there, no process of the task is left.
//! - The task never outlives the shim where it has a pid namespace, of which the shim is the init: with its death,
//!   even by SIGKILL, the kernel kills all of it. Without one only its first process dies with the shim, and agents
//!   end the rest.

#![allow(unsafe_code)]

mod child;
mod exec;
mod fork_server;
mod index_file;
mod interleave_index;
mod logs;
mod packets;
mod process_tree;
mod protocol;
mod readers;
mod relay;
mod supervise;
mod sys;
mod terminal;
mod time_index;

use std::process::exit;

fn main() {
    // What is ours is nobody else's to read; the task gets a mask of its own.
    // SAFETY: a plain system call.
    unsafe { libc::umask(0o077) };
    sys::close_inherited_fds();
    let mut arguments = std::env::args_os().skip(1);
    let mode = arguments.next().unwrap_or_default();
    let exit_code = match (mode.to_str(), arguments.next(), arguments.next()) {
        // The second argument only takes up room.
        (Some("ready"), Some(_), None) => fork_server::run(),
        (Some("relay"), Some(dir), None) => relay::run(dir),
        (Some("exec"), None, None) => exec::run(),
        (Some("probe"), None, None) => exec::probe_namespaces(),
        (Some("--version"), None, None) => {
            println!("tepui-shim {}", env!("CARGO_PKG_VERSION"));
            0
        }
        _ => {
            eprintln!(
                "usage: tepui-shim ready PADDING | relay DIR | exec < SPEC | probe | --version"
            );
            2
        }
    };
    exit(exit_code);
}
