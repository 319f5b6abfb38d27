//! Finds the paths in a server's settings, without knowing its flags.

use std::path::PathBuf;

/// Prefixes of the environment variables that servers read.
const ENV_PREFIXES: [&str; 8] = [
    "tepui_",
    "mesos_",
    "marathon_",
    "chronos_",
    "mesosphere_",
    "libprocess_ssl_",
    "ssl_",
    "consul_",
];

/// The name of a flag and its value.
pub(super) type Setting = (String, String);

pub(super) fn from_environment(variables: &[(String, String)]) -> Vec<Setting> {
    let settings = variables.iter().filter_map(|(name, value)| {
        let name = name.to_ascii_lowercase();
        let flag = ENV_PREFIXES.iter().find_map(|it| name.strip_prefix(it))?;
        Some((flag.to_owned(), value.clone()))
    });
    settings.collect()
}

/// Reads `--name=value` and `--name value`.
pub(super) fn from_arguments(arguments: &[String]) -> Vec<Setting> {
    let settings = arguments.iter().enumerate().filter_map(|(index, word)| {
        let flag = word.strip_prefix("--")?;
        let next = || Some((flag, arguments.get(index + 1)?.as_str()));
        let (name, value) = flag.split_once('=').or_else(next)?;
        Some((name.replace('-', "_"), value.to_owned()))
    });
    settings.collect()
}

/// Returns the words of the command in the output of `systemctl show --property=ExecStart`, with
/// the variables that systemd will substitute.
pub(super) fn command_line(shown: &str, variables: &[(String, String)]) -> Vec<String> {
    let (_, rest) = shown.split_once("argv[]=").unwrap_or_default();
    let (line, _) = rest.split_once(" ; ").unwrap_or_default();
    let expand = |word: &str| {
        let named = |(name, _): &&Setting| word.strip_prefix('$') == Some(name.as_str());
        if let Some((_, value)) = variables.iter().find(named) {
            return split_words(value);
        }
        let substitute =
            |word: String, (name, value): &Setting| word.replace(&format!("${{{name}}}"), value);
        vec![variables.iter().fold(word.to_owned(), substitute)]
    };
    line.split(' ').flat_map(expand).collect()
}

/// Splits at white space outside quotes, and removes the quotes.
fn split_words(text: &str) -> Vec<String> {
    let mut quote = None;
    let words = text.split(|it: char| {
        match quote {
            Some(open) if open == it => quote = None,
            None if it == '"' || it == '\'' => quote = Some(it),
            _ => {}
        }
        quote.is_none() && it.is_whitespace()
    });
    let words = words.filter(|it| !it.is_empty());
    words.map(|it| it.replace(['"', '\''], "")).collect()
}

/// Reads the lines `NAME=value` of a file in `/etc/default`.
pub(super) fn from_shell(text: &str) -> Vec<Setting> {
    let words = tepui_text_file::lines(text).flat_map(|(_, line)| split_words(line));
    let variables = words.filter_map(|word| {
        let (name, value) = word.split_once('=')?;
        Some((name.to_owned(), value.to_owned()))
    });
    from_environment(&variables.collect::<Vec<_>>())
}

/// Returns the absolute paths that a value may stand for: itself, or the items of a list.
pub(super) fn paths(value: &str) -> Vec<PathBuf> {
    let lines = tepui_text_file::value_lines(value).map(|(_, line)| line);
    let items = lines.flat_map(|line| line.split(',').chain(line.contains(',').then_some(line)));
    let paths = items.map(|it| it.strip_prefix("file://").unwrap_or(it));
    (paths.filter(|it| it.starts_with('/')).map(PathBuf::from)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_paths_of_a_command_line() {
        let shown = "ExecStart={ path=/bin/tepui ; argv[]=/bin/tepui lb --work_dir=${DIR}/lb $FLAGS ; pid=0 }";
        let flags = "--sse --ssl-certs '/a b,/c' --master=file:///zk";
        let variables = [("DIR", "/srv"), ("FLAGS", flags)].map(|(a, b)| (a.into(), b.into()));
        let settings = from_arguments(&command_line(shown, &variables));
        assert!(settings.contains(&("ssl_certs".into(), "/a b,/c".into())));
        let found: Vec<_> = settings.iter().flat_map(|(_, it)| paths(it)).collect();
        let expected = ["/srv/lb", "/a b", "/c", "/a b,/c", "/zk"];
        assert_eq!(found, expected.map(PathBuf::from));
    }

    #[test]
    fn reads_only_the_variables_of_servers() {
        let text = "# MESOS_ACLS=/old\nexport MESOS_ACLS=\"/etc/acls\"\nSHELL=/bin/sh\n";
        assert_eq!(from_shell(text), [("acls".into(), "/etc/acls".into())]);
    }
}
