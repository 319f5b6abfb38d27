//! The one address of a service on virtual networks.
//!
//! It follows from the names of the service and its scheduler. So nothing stores it, and it survives
//! a restore, or a deletion and a new apply. The scheduler refuses a name whose address is taken.

use core::net::Ipv4Addr;
use tepui_model::hash;

/// The start of 240.0.0.0/4, which no router on the Internet forwards.
const FIRST: u32 = 240 << 24;
/// Leaves out 255.0.0.0/8, which has the broadcast address.
const COUNT: u64 = 15 << 24;

/// Returns the address of a service, such as `/shop/db` of the scheduler `marathon`.
pub fn of(scheduler: &str, service: &str) -> Ipv4Addr {
    let seed = hash::bytes(hash::SEED, scheduler.as_bytes());
    let offset = hash::bytes(seed, service.as_bytes()) % COUNT;
    Ipv4Addr::from_bits(FIRST + offset as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Running clients keep an address through an upgrade.
    #[test]
    fn an_address_is_the_same_in_every_release() {
        assert_eq!(of("marathon", "/shop/db").to_string(), "241.171.34.137");
    }
}
