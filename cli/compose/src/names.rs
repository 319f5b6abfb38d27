//! The names of a project and its services in the cluster.

const MAX_NAME_BYTES: usize = 63;
/// Paths of the scheduler's API, which no service can be named after.
const RESERVED: [&str; 3] = ["restart", "tasks", "versions"];

/// Returns a name of lowercase letters, digits and inner hyphens: `my-app` for `My_App`.
pub fn to_name(text: &str) -> String {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let mut name = words.join("-").to_ascii_lowercase();
    name.truncate(MAX_NAME_BYTES);
    name.trim_end_matches('-').to_owned()
}

/// Returns the ID of a service in a group.
pub(crate) fn service_id(group: &str, service: &str) -> String {
    let name = to_name(service);
    let suffix = if RESERVED.contains(&name.as_str()) {
        "-service"
    } else {
        ""
    };
    format!("{group}/{name}{suffix}")
}

/// Returns the name of a group's network, which starts with that of its team, unless it is too long.
pub(crate) fn network(group: &str) -> Option<String> {
    let name = format!(
        "{}.compose",
        group.trim_start_matches('/').replace('/', ".")
    );
    (name.len() <= MAX_NAME_BYTES).then_some(name)
}
