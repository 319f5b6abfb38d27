//! `tepui-shim ready`: waits for tasks, and forks a shim for each.
//!
//! To start a program takes longer than all that a shim does for a short task, so it is done once. The
//! agent holds the other end of standard input, a socket of packets. Each of them is the path of a
//! container's folder, with [`INIT`] behind it if the shim is to be the init of a pid namespace, and brings two
//! descriptors: the folder itself, and a socket of packets for
//! what the agent and this one shim have to say to each other, see [`protocol`](crate::protocol). The
//! shim begins: it is there, with a descriptor by which it can be killed. Only then it is told what to
//! run, so that an order which waits here when everybody dies can never become a task.
//!
//! A shim that is forked shows itself as `tepui-shim run FOLDER`: agents look for that when the
//! folder is gone. This process ends when the agent has gone; its shims live on.

use crate::{
    child::above_standard,
    packets,
    supervise::{self, Home},
    sys,
};
use std::{
    ffi::CString,
    io,
    os::fd::{AsRawFd, FromRawFd, IntoRawFd, OwnedFd},
};

/// Longest order: a path, as the kernel has it, and what is behind it.
const LONGEST_ORDER: usize = 4096 + INIT.len();

/// Behind the path in an order.
const INIT: &[u8] = b"\0init";

/// Bytes of a spec that come in one packet: no less than the agent sends.
const PACKET: usize = 16 << 10;

/// Last record of a spec, with the end of the one before.
const END: &[u8] = b"\0end\0";

/// What a shim says first.
const FORKED: &[u8] = b"forked\n";

/// Forks shims until the agent has gone.
pub fn run() -> i32 {
    let Ok(orders) = prepare() else { return 1 };
    let mut title = Title::find();
    loop {
        let mut path = Vec::new();
        let order = packets::receive(orders.as_raw_fd(), &mut path, LONGEST_ORDER);
        let Ok(beside) = order else { return 1 };
        if path.is_empty() {
            return 0;
        }
        let is_init = path.ends_with(INIT);
        if is_init {
            path.truncate(path.len() - INIT.len());
        }
        let (Ok([folder, agent]), Ok(path)) =
            (<[OwnedFd; 2]>::try_from(beside), CString::new(path))
        else {
            continue;
        };
        let forked = match is_init {
            true => sys::fork_init(),
            false => sys::fork(),
        };
        match forked {
            Ok(0) => {
                drop(orders);
                if let Some(title) = &mut title {
                    title.show(path.as_bytes());
                }
                let code = shim(&Home { path, folder }, agent);
                // SAFETY: ends the process. Nothing waits in a buffer, and to clean up what goes anyway costs.
                unsafe { libc::_exit(code) }
            }
            Ok(_) => {}
            Err(error) => {
                let text = format!("failed fork: {error}\n");
                let _ = packets::send(agent.as_raw_fd(), text.as_bytes(), None);
            }
        }
    }
}

/// Moves the socket out of the way of the standard descriptors, and sets what all shims begin with.
fn prepare() -> io::Result<OwnedFd> {
    sys::take_signals();
    // SAFETY: plain system calls, and standard input is ours alone. What is meant for the agent's terminal
    // is not meant for shims. Nobody waits for them, so the kernel has to keep nothing of them.
    let input = unsafe {
        libc::setsid();
        libc::signal(libc::SIGCHLD, libc::SIG_IGN);
        OwnedFd::from_raw_fd(0)
    };
    let orders = above_standard(input)?;
    // It becomes standard input, as the lowest that is free.
    let null = sys::openat(libc::AT_FDCWD, c"/dev/null", libc::O_RDWR, 0)?;
    let _ = null.into_raw_fd();
    Ok(orders)
}

/// What a forked shim does with its life.
fn shim(home: &Home, agent: OwnedFd) -> i32 {
    // SAFETY: a plain system call. The task is waited for.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_DFL) };
    let own = sys::pidfd(std::process::id() as libc::pid_t);
    let first = match &own {
        Ok(_) => FORKED.to_owned(),
        Err(error) => format!("failed pidfd: {error}\n").into_bytes(),
    };
    let sent = packets::send(agent.as_raw_fd(), &first, own.as_ref().ok());
    if sent.is_err() || own.is_err() {
        return 1;
    }
    drop(own);
    let mut spec = Vec::new();
    while !spec.ends_with(END) {
        let before = spec.len();
        let received = packets::receive(agent.as_raw_fd(), &mut spec, PACKET);
        if received.is_err() || spec.len() == before {
            // The agent has died: the next one begins anew.
            return 1;
        }
    }
    let mut agent = Some(agent);
    supervise::task(home, &spec, |text| {
        // There is one answer.
        if let Some(agent) = agent.take() {
            let _ = packets::send(agent.as_raw_fd(), text.as_bytes(), None);
        }
    })
}

/// The command line of this process, as others see it.
struct Title<'a>(&'a mut [u8]);

impl Title<'_> {
    fn find() -> Option<Title<'static>> {
        let (begin, length) = sys::arguments()?;
        // SAFETY: the kernel has put the arguments there for as long as the process lives, and `main`
        // works with copies.
        let all = unsafe { std::slice::from_raw_parts_mut(begin as *mut u8, length) };
        Some(Title(all))
    }

    /// Becomes `tepui-shim run FOLDER`. The agent has left room for the folder.
    fn show(&mut self, folder: &[u8]) {
        let program = self.0.iter().position(|it| *it == 0).unwrap_or_default();
        let rest = &mut self.0[program..];
        rest.fill(0);
        let words = [b"\0run\0", folder].concat();
        // The last byte stays a NUL.
        let length = words.len().min(rest.len().saturating_sub(1));
        rest[..length].copy_from_slice(&words[..length]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_line_is_replaced_within_its_room() {
        let show = |folder: &[u8]| {
            let mut line = *b"/bin/tepui-shim\0ready\0/a/b     \0";
            Title(&mut line).show(folder);
            String::from_utf8_lossy(&line).replace('\0', "|")
        };
        assert_eq!(show(b"/a/b/c1"), "/bin/tepui-shim|run|/a/b/c1|||||");
        assert_eq!(
            show(b"/a/b/longer-than"),
            "/bin/tepui-shim|run|/a/b/longer|"
        );
    }
}
