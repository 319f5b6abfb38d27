//! Process identifiers, the addresses of libprocess actors.

use crate::InvalidMessage;
use std::{fmt, net::SocketAddr, str::FromStr};

const MAX_ACTOR_BYTES: usize = 255;

/// An actor's address, written as `ACTOR@IP:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Pid {
    actor: String,
    address: SocketAddr,
}

impl Pid {
    /// Creates a PID.
    ///
    /// # Errors
    /// The actor name is not a single plain path segment. It becomes part of the request line of
    /// every callback, so it must not be able to select another path or add headers.
    pub fn new(actor: &str, address: SocketAddr) -> Result<Pid, InvalidMessage> {
        let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"-_.()".contains(&it);
        let is_valid = (1..=MAX_ACTOR_BYTES).contains(&actor.len())
            && !actor.starts_with('.')
            && actor.bytes().all(is_plain);
        if !is_valid {
            return Err(InvalidMessage(format!(
                "the actor name of a PID must have 1 to {MAX_ACTOR_BYTES} letters, digits or any \
                 of -_.(), and must not start with a dot"
            )));
        }
        Ok(Pid {
            actor: actor.to_owned(),
            address: SocketAddr::new(address.ip().to_canonical(), address.port()),
        })
    }

    /// Returns the actor's name.
    pub fn actor(&self) -> &str {
        &self.actor
    }

    /// Returns the address at which the actor's process listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl FromStr for Pid {
    type Err = InvalidMessage;

    fn from_str(text: &str) -> Result<Pid, InvalidMessage> {
        let parts = text.split_once('@');
        match parts.map(|(actor, address)| (actor, address.parse())) {
            Some((actor, Ok(address))) => Pid::new(actor, address),
            _ => Err(InvalidMessage(
                "a PID must have the form ACTOR@IP:PORT; host names are not resolved, so set \
                 LIBPROCESS_IP"
                    .to_owned(),
            )),
        }
    }
}

impl fmt::Display for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.actor, self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_pids_round_trip() {
        for text in ["scheduler(1)@127.0.0.1:44063", "scheduler-0a.b_c@[::1]:1"] {
            assert_eq!(text.parse::<Pid>().unwrap().to_string(), text);
        }
        let mapped: Pid = "a@[::ffff:127.0.0.1]:1".parse().unwrap();
        assert_eq!(mapped.to_string(), "a@127.0.0.1:1");
    }

    #[test]
    fn host_names_and_unsafe_actor_names_are_rejected() {
        let addresses = ["", "a", "a@localhost:1", "a@127.0.0.1", "a@127.1:1"];
        let actors = ["", "..", "a/b", "a?b", "a#", "a b", "a\r\nb", "a%2f"];
        let actors = actors.map(|it| format!("{it}@127.0.0.1:1"));
        for text in addresses
            .into_iter()
            .chain(actors.iter().map(String::as_str))
        {
            assert!(text.parse::<Pid>().is_err(), "{text}");
        }
    }
}
