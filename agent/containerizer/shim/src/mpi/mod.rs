//! The MPI launcher, which takes the place of SSH between the members of a gang.
//!
//! The agent copies the shim to `.mpi/launcher` in the sandbox, next to the gang's `key`, and makes
//! it the task's command. Unlike the other modes, it therefore runs inside the task, with the task's
//! user and limits. Member 0 runs the user's command ([`head`]), and the others run what its
//! `mpiexec` sends them ([`worker`]).

mod head;
mod interfaces;
mod output;
mod request;
mod settings;
mod worker;

use std::{
    env,
    ffi::OsString,
    fs, io,
    os::unix::{fs::MetadataExt, process::ExitStatusExt},
    path::Path,
    process::{self, Command},
    str::FromStr,
};

/// The exit status for a failure of the launcher itself, as in SSH.
const LAUNCHER_FAILED: u8 = 255;

/// Runs `tepui-shim mpi ARGUMENTS`, and returns its exit status.
pub fn run(arguments: &[OsString]) -> i32 {
    let status = dispatch(arguments).unwrap_or_else(|error| {
        eprintln!("tepui: MPI launcher: {error}");
        LAUNCHER_FAILED
    });
    status.into()
}

fn dispatch(arguments: &[OsString]) -> io::Result<u8> {
    let dir = env::current_exe()?.with_file_name("");
    let key = request::read_key(&dir.join("key"))?;
    match arguments {
        [mode, program, arguments @ ..] if mode == "member" => {
            enter_alias(&dir.join(".."))?;
            let index = variable("TEPUI_TASK_INDEX")?;
            relay_termination(index);
            match index {
                0 => head::run(&key, &dir, Command::new(program).args(arguments)),
                _ => worker::serve(&key, index),
            }
        }
        [mode, host, words @ ..] if mode == "rsh" => {
            head::remote_shell(&key, request::RUN, host, words)
        }
        [mode, host, words @ ..] if mode == "exec" => {
            head::remote_shell(&key, request::EXEC, host, words)
        }
        _ => Err(io::Error::other(
            "expected `member PROGRAM ARGUMENT...`, or `rsh` or `exec` with `HOST COMMAND...`",
        )),
    }
}

fn variable<T: FromStr>(name: &str) -> io::Result<T> {
    let value = env::var(name).ok().and_then(|it| it.parse().ok());
    value.ok_or_else(|| io::Error::other(format!("the variable {name} is missing or invalid")))
}

/// If the task starts in its sandbox, changes to the path that the sandbox has in all members.
fn enter_alias(sandbox: &Path) -> io::Result<()> {
    let identity = |path: &Path| fs::metadata(path).map(|it| (it.dev(), it.ino())).ok();
    if identity(sandbox) == identity(Path::new(".")) {
        env::set_current_dir(sandbox)?;
        let path = env::current_dir()?;
        // Shells and `mpiexec` prefer this variable. SAFETY: no other thread has been started.
        unsafe { env::set_var("PWD", path) };
    }
    Ok(())
}

/// Handles SIGTERM in a Docker container, where only the first process gets it, and would ignore it.
fn relay_termination(index: u32) {
    extern "C" fn relay(signal: libc::c_int) {
        crate::sys::kill(-1, signal);
    }
    extern "C" fn stop(signal: libc::c_int) {
        // SAFETY: the call takes no pointers.
        unsafe { libc::_exit(128 + signal) }
    }
    if process::id() == 1 {
        let handler: extern "C" fn(libc::c_int) = if index == 0 { relay } else { stop };
        // SAFETY: both handlers make only async-signal-safe calls.
        unsafe { libc::signal(libc::SIGTERM, handler as libc::sighandler_t) };
    }
}

fn exit_status(status: process::ExitStatus) -> u8 {
    status.code().unwrap_or(128 + status.signal().unwrap_or(0)) as u8
}

/// Runs a command, and returns its exit status as a shell would.
fn execute(command: &mut Command) -> u8 {
    match command.status() {
        Ok(status) => exit_status(status),
        Err(error) => {
            eprintln!(
                "tepui: cannot run {}: {error}",
                command.get_program().display()
            );
            127
        }
    }
}
