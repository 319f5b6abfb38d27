//! The names of hosts, which stand for their agents in lists and constraints.

use super::{CERTIFICATE_PREFIX, Host, Hosts};
use core::net::IpAddr;

impl Host {
    /// Returns its name, unless that is an IP address, which might be another host's.
    pub fn alias(&self) -> Option<&str> {
        let is_address = self.name.parse::<IpAddr>().is_ok();
        (!is_address).then_some(&self.name)
    }
}

impl Hosts {
    /// Returns the name of the member whose certificate an agent has registered with.
    pub fn name_of_agent(&self, principal: &str) -> Option<&str> {
        let certificate = principal.strip_prefix(CERTIFICATE_PREFIX)?;
        let (id, _role) = certificate.split_once(':')?;
        self.members.get(id)?.alias()
    }
}
