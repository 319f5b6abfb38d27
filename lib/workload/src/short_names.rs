//! The short names by which the services of a group find each other.
//!
//! A scheduler names a task's [`zone`] in a label of its network. The agent makes that the task's
//! first search domain, and the cluster's DNS servers have the names in it.

/// The label of a `NetworkInfo` with a zone to search, relative to the cluster's domain.
pub const ZONE_LABEL: &str = "tepui.dns_zone";

/// The label of a service with further names for its address in its zone, separated by commas.
pub const ALIASES_LABEL: &str = "TEPUI_DNS_ALIASES";
/// The most aliases of a service.
pub const MAX_ALIASES: usize = 16;
/// The last label of every zone.
pub(crate) const SUFFIX: &str = "svc";
const MAX_LABEL_LEN: usize = 63;
/// Leaves room for a short name and the cluster's domain.
const MAX_ZONE_LEN: usize = 180;

/// Returns the zone of a service's group: `shop.marathon.svc` for `/shop/db`. A group whose name
/// does not fit into a DNS name has none.
pub fn zone(framework: &str, service: &str) -> Option<String> {
    let groups = service.rsplit('/').skip(1);
    let labels = groups.chain([framework, SUFFIX]);
    let labels = labels.flat_map(|name| name.split('.')).map(label);
    let labels: Vec<String> = labels.filter(|label| !label.is_empty()).collect();
    Some(labels.join(".")).filter(|zone| is_zone(zone))
}

/// Returns whether `text` has the form of a result of [`zone`].
pub fn is_zone(text: &str) -> bool {
    let is_label = |part: &str| !part.is_empty() && part == label(part);
    text.len() <= MAX_ZONE_LEN && is_in_zone(text) && text.split('.').all(is_label)
}

/// Returns whether a name, relative to the cluster's domain, belongs to some zone.
pub fn is_in_zone(name: &str) -> bool {
    name.rsplit_once('.')
        .is_some_and(|(_, last)| last == SUFFIX)
}

/// Returns the name of a service within its zone: `db` for `/shop/db`.
pub fn service(id: &str) -> String {
    let name = id.rsplit('/').next().unwrap_or_default();
    name.split('.').map(label).collect::<Vec<_>>().join(".")
}

/// Returns whether a text can be an alias. Unlike a service's name, it may have underscores.
pub fn is_alias(text: &str) -> bool {
    let is_allowed = |letter: char| {
        letter.is_ascii_lowercase() || letter.is_ascii_digit() || "-_".contains(letter)
    };
    text.len() <= MAX_LABEL_LEN
        && text
            .split('.')
            .all(|label| !label.is_empty() && label.chars().all(is_allowed))
}

/// Returns the host name of a stateful service's member: `etcd-0` for index 0 of `/shop/etcd`.
pub fn member(service: &str, index: u16) -> String {
    let suffix = format!("-{index}");
    let mut name = label(service.rsplit('/').next().unwrap_or_default());
    name.truncate(MAX_LABEL_LEN - suffix.len());
    name + &suffix
}

fn label(text: &str) -> String {
    let clean = |character: char| {
        if character.is_ascii_alphanumeric() {
            character.to_ascii_lowercase()
        } else {
            '-'
        }
    };
    let cleaned: String = text.chars().take(MAX_LABEL_LEN).map(clean).collect();
    cleaned.trim_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_has_the_groups_from_the_inside_out() {
        assert_eq!(zone("marathon", "/db").unwrap(), "marathon.svc");
        assert_eq!(zone("My Fw", "/a/b.c/db").unwrap(), "b.c.a.my-fw.svc");
        assert_eq!(zone("marathon", &"/group".repeat(40)), None);
        assert!(!is_zone("a.svc\nnameserver 10.0.0.1.svc") && !is_zone("example.com"));
    }

    #[test]
    fn a_member_has_one_label() {
        assert_eq!(member("/shop/etcd.v3", 0), "etcd-v3-0");
        let long = member(&"x".repeat(70), 999);
        assert!(long.len() == MAX_LABEL_LEN && long.ends_with("x-999"));
    }
}
