//! Finds the process that listens on a port, for "address in use" errors.

use procfs::{net::TcpState, process::FDTarget};
use std::net::SocketAddr;

/// Returns the process whose listening socket conflicts with `address`, such as
/// `tepui-master (pid 4711)`. Returns `None` if there is none, or if it belongs to another user and
/// cannot be inspected.
pub fn find_listening_process(address: SocketAddr) -> Option<String> {
    let entries = [procfs::net::tcp(), procfs::net::tcp6()];
    let socket =
        entries.into_iter().flatten().flatten().find(|it| {
            it.state == TcpState::Listen && addresses_conflict(it.local_address, address)
        })?;
    for process in procfs::process::all_processes().ok()?.flatten() {
        // Skip processes that have exited or whose file descriptors are not readable.
        let Ok(fds) = process.fd() else { continue };
        let is_socket = |it: procfs::process::FDInfo| matches!(it.target, FDTarget::Socket(inode) if inode == socket.inode);
        if fds.flatten().any(is_socket) {
            let name = process
                .stat()
                .map_or_else(|_| "a process".to_owned(), |it| it.comm);
            return Some(format!("{name} (pid {})", process.pid));
        }
    }
    None
}

/// Returns whether listening on one address prevents listening on the other.
fn addresses_conflict(left: SocketAddr, right: SocketAddr) -> bool {
    let (left_ip, right_ip) = (left.ip().to_canonical(), right.ip().to_canonical());
    left.port() == right.port()
        && (left_ip == right_ip || left_ip.is_unspecified() || right_ip.is_unspecified())
}

/// Adds the address to a bind error and, if the port is in use, the process that holds it.
pub fn describe_bind_error(address: SocketAddr, error: &std::io::Error) -> std::io::Error {
    let owner = match error.kind() {
        std::io::ErrorKind::AddrInUse => find_listening_process(address),
        _ => None,
    };
    let by = owner.map(|it| format!(" by {it}")).unwrap_or_default();
    std::io::Error::new(
        error.kind(),
        format!("cannot listen on {address}: {error}{by}"),
    )
}

#[cfg(test)]
mod tests {
    use super::{describe_bind_error, find_listening_process};
    use std::net::{SocketAddr, TcpListener};

    #[test]
    fn finds_process_listening_on_port() {
        let pid = format!("(pid {})", std::process::id());
        // The same port on a different address does not conflict; the wildcard address conflicts
        // with all.
        for (bound, requested, conflicts) in [
            ("127.0.0.1", "127.0.0.1", true),
            ("0.0.0.0", "127.0.0.1", true),
            ("127.0.0.1", "0.0.0.0", true),
            ("127.0.0.1", "127.0.0.2", false),
        ] {
            let listener = TcpListener::bind((bound, 0)).unwrap();
            let port = listener.local_addr().unwrap().port();
            let requested: SocketAddr = format!("{requested}:{port}").parse().unwrap();
            let owner = find_listening_process(requested);
            assert_eq!(
                owner.is_some_and(|it| it.contains(&pid)),
                conflicts,
                "{bound} {requested}"
            );
            if conflicts {
                let error = TcpListener::bind(requested).unwrap_err();
                let message = describe_bind_error(requested, &error).to_string();
                assert!(
                    message.contains(&pid) && message.contains(&requested.to_string()),
                    "{message}"
                );
            }
        }
    }
}
