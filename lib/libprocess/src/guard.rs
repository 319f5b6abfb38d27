//! Decides which addresses a server may connect back to.

use crate::Pid;
use ipnet::IpNet;
use std::net::IpAddr;
use tepui_service::flags::value::{FlagValue, FlagValueError, ValueKind, split_list};

/// The value of `--v0_callback_networks`.
#[derive(Debug, Clone, Default)]
pub struct CallbackNetworks(Vec<IpNet>);

impl CallbackNetworks {
    /// Checks that a client connected from `peer` may receive callbacks at `pid`.
    ///
    /// # Errors
    /// The PID's address is neither the client's own nor in one of the networks.
    pub fn check(&self, peer: IpAddr, pid: &Pid) -> Result<(), String> {
        let (ip, peer) = (pid.address().ip(), peer.to_canonical());
        // A connection to the unspecified address would reach the server's own host.
        if ip.is_unspecified() || pid.address().port() == 0 {
            return Err(format!(
                "{pid} has no usable address: set LIBPROCESS_IP={peer}"
            ));
        }
        // libprocess takes the address of the host's name, which Debian maps to 127.0.1.1.
        let is_own = ip == peer || (ip.is_loopback() && peer.is_loopback());
        if is_own || self.0.iter().any(|it| it.contains(&ip)) {
            return Ok(());
        }
        Err(format!(
            "{pid} is not at {peer}, where its connection comes from: set LIBPROCESS_IP={peer}, or \
             list its network in --v0_callback_networks"
        ))
    }
}

impl FlagValue for CallbackNetworks {
    const KIND: ValueKind = ValueKind::List;

    fn parse(text: &str) -> Result<CallbackNetworks, FlagValueError> {
        let networks = split_list(text).map(|entry| {
            entry.parse().map_err(|_| {
                format!("invalid network {entry:?}: expected ADDRESS/LENGTH, such as 10.0.0.0/8")
            })
        });
        Ok(CallbackNetworks(networks.collect::<Result<_, String>>()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_peer_and_listed_networks_are_allowed() {
        for (networks, peer, target, is_allowed) in [
            ("", "192.0.2.1", "192.0.2.1:1", true),
            ("", "::ffff:192.0.2.1", "192.0.2.1:1", true),
            ("", "192.0.2.1", "192.0.2.2:1", false),
            ("", "192.0.2.1", "127.0.0.1:1", false),
            ("", "192.0.2.1", "192.0.2.1:0", false),
            ("", "127.0.0.1", "127.0.1.1:1", true),
            ("", "127.0.0.1", "192.0.2.1:1", false),
            ("::1/128,192.0.2.0/28", "127.0.0.1", "192.0.2.15:1", true),
            ("192.0.2.0/28", "127.0.0.1", "192.0.2.16:1", false),
            ("::/0", "192.0.2.1", "[::ffff:127.0.0.1]:1", false),
            ("0.0.0.0/0", "192.0.2.1", "0.0.0.0:1", false),
        ] {
            let networks = CallbackNetworks::parse(networks).unwrap();
            let pid = format!("a@{target}").parse().unwrap();
            let result = networks.check(peer.parse().unwrap(), &pid);
            assert_eq!(result.is_ok(), is_allowed, "{peer} {target}");
        }
        assert!(CallbackNetworks::parse("192.0.2.1").is_err());
    }
}
