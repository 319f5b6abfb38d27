//! Remembers whose access tokens this process has accepted only because the settings of single
//! sign-on list no clients. The operator needs their names to write that list.

use parking_lot::Mutex;
use std::collections::BTreeSet;
use tepui_auth::teams::Provider;

/// Some providers let anyone register clients, with any name.
const MAX_CLIENTS: usize = 10;
const MAX_NAME_CHARS: usize = 100;

/// It is global because requests are authenticated by functions of the directory alone.
static SEEN: Mutex<Seen> = Mutex::new(Seen {
    since: 0,
    clients: BTreeSet::new(),
});

#[derive(Default)]
struct Seen {
    /// [`Provider::since`] of the settings under which the clients were seen.
    since: u64,
    clients: BTreeSet<String>,
}

impl Seen {
    fn clients_of(&mut self, provider: &Provider) -> &mut BTreeSet<String> {
        if std::mem::replace(&mut self.since, provider.since) != provider.since {
            self.clients.clear();
        }
        &mut self.clients
    }

    /// Returns the name as it is kept, if it is new and there is room for it.
    fn record(&mut self, provider: &Provider, client: &str) -> Option<String> {
        let clients = self.clients_of(provider);
        let name: String = client.chars().take(MAX_NAME_CHARS).collect();
        (clients.len() < MAX_CLIENTS && clients.insert(name.clone())).then_some(name)
    }

    fn problem(&mut self, provider: &Provider) -> String {
        let clients = self.clients_of(provider);
        let quoted: Vec<String> = clients.iter().map(|name| format!("{name:?}")).collect();
        let seen = match quoted.len() {
            0 => "none yet".to_owned(),
            MAX_CLIENTS => format!("{} and perhaps more", quoted.join(", ")),
            _ => quoted.join(", "),
        };
        format!(
            "single sign-on accepts access tokens from every client of the provider (other clients \
             that this master has seen: {seen})"
        )
    }
}

/// Notes that a token of `client` was accepted, and logs the first one.
pub(super) fn record(provider: &Provider, client: &str) {
    let name = SEEN.lock().record(provider, client);
    if let Some(client) = name {
        tracing::warn!(
            client,
            "accepted the access token of a client that `tepui sso set --clients` does not list"
        );
    }
}

/// What to do about a [`problem`].
pub const REMEDY: &str =
    "repeat `tepui sso set` with `--clients ID,...`, and list only those that you trust";

/// Returns the problem of a master's alert, if the settings accept every client.
pub fn problem(provider: &Provider) -> Option<String> {
    let is_open = provider.accepts_any_client();
    is_open.then(|| SEEN.lock().problem(provider))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_short_names_are_kept_until_the_settings_change() {
        let (mut seen, mut provider) = (Seen::default(), Provider::default());
        assert!(seen.record(&provider, "a\nb").is_some());
        assert!(seen.record(&provider, "a\nb").is_none());
        assert!(seen.problem(&provider).contains(r#"seen: "a\nb")"#));
        for number in 0..100 {
            seen.record(&provider, &format!("{number}{}", "x".repeat(1000)));
        }
        let warning = seen.problem(&provider);
        assert!(warning.contains("perhaps more") && warning.len() < 1500);
        provider.since += 1;
        assert!(seen.problem(&provider).contains("none yet"));
    }
}
