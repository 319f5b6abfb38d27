//! Who has a port, for the person whose program wants it.

use procfs::{net::TcpState, process::FDTarget};
use std::net::SocketAddr;

/// The program that listens where `address` would, such as `tepui-master (pid 4711)`; `None` when
/// nobody does, or when it is another user's and this process may not see whose.
pub fn holder(address: SocketAddr) -> Option<String> {
    let entries = [procfs::net::tcp(), procfs::net::tcp6()];
    let socket = entries
        .into_iter()
        .flatten()
        .flatten()
        .find(|it| it.state == TcpState::Listen && overlap(it.local_address, address))?;
    for process in procfs::process::all_processes().ok()?.flatten() {
        // Processes end while they are looked at, and others' files are theirs.
        let Ok(files) = process.fd() else { continue };
        let has_it = |it: procfs::process::FDInfo| matches!(it.target, FDTarget::Socket(inode) if inode == socket.inode);
        if files.flatten().any(has_it) {
            let name = process
                .stat()
                .map_or_else(|_| "a process".to_owned(), |it| it.comm);
            return Some(format!("{name} (pid {})", process.pid));
        }
    }
    None
}

/// Whether two sockets cannot listen on both.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let (ip, others) = (one.ip().to_canonical(), other.ip().to_canonical());
    one.port() == other.port() && (ip == others || ip.is_unspecified() || others.is_unspecified())
}

/// The error of a socket that could not be bound, with who is in its way.
pub fn explain(address: SocketAddr, error: &std::io::Error) -> std::io::Error {
    let holder = match error.kind() {
        std::io::ErrorKind::AddrInUse => holder(address),
        _ => None,
    };
    let by = holder.map(|it| format!(" by {it}")).unwrap_or_default();
    std::io::Error::new(
        error.kind(),
        format!("{address} cannot be listened on: {error}{by}"),
    )
}

#[cfg(test)]
mod tests {
    use super::{explain, holder};
    use std::net::{SocketAddr, TcpListener};

    #[test]
    fn a_taken_port_has_a_name() {
        let pid = format!("(pid {})", std::process::id());
        // The same port of another address is somebody else's; all addresses are everybody's.
        for (taken, wanted, held) in [
            ("127.0.0.1", "127.0.0.1", true),
            ("0.0.0.0", "127.0.0.1", true),
            ("127.0.0.1", "0.0.0.0", true),
            ("127.0.0.1", "127.0.0.2", false),
        ] {
            let listener = TcpListener::bind((taken, 0)).unwrap();
            let port = listener.local_addr().unwrap().port();
            let wanted: SocketAddr = format!("{wanted}:{port}").parse().unwrap();
            let found = holder(wanted);
            assert_eq!(
                found.is_some_and(|it| it.contains(&pid)),
                held,
                "{taken} {wanted}"
            );
            if held {
                let error = TcpListener::bind(wanted).unwrap_err();
                let text = explain(wanted, &error).to_string();
                assert!(
                    text.contains(&pid) && text.contains(&wanted.to_string()),
                    "{text}"
                );
            }
        }
    }
}
