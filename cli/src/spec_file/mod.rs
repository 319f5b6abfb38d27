//! Reads service and job definitions from a file or standard input. `tepui-spec-file` parses them.

use crate::exit_code::FailureKind;
use anyhow::{Context as _, Result};
use serde_json::Value;
use std::{fs::File, io::Read as _, path::Path};
use tepui_framework_machine::files::MAX_FILE_BYTES;
use tepui_spec_file::{Definitions, Diagnostic, node::Node};

/// Maximum number of errors shown. More usually means one mistake repeated many times.
const MAX_SHOWN_ERRORS: usize = 50;

type Convert = fn(&[Node]) -> Result<Definitions, Vec<Diagnostic>>;

/// Reads one service or group, or an array of them. The path `-` means standard input.
pub(crate) fn read_services(path: &Path) -> Result<Value> {
    read(path, tepui_spec_file::convert_services)
}

/// Reads one job or an array of jobs. The path `-` means standard input.
pub(crate) fn read_jobs(path: &Path) -> Result<Value> {
    read(path, tepui_spec_file::convert_jobs)
}

/// Returns the time zone that `name` stands for, such as `Europe/Rome` for `Rome`.
pub(crate) fn resolve_zone(name: &str) -> Result<String> {
    tepui_spec_file::resolve_zone(name).map_err(|it| FailureKind::Usage.error(it))
}

fn read(path: &Path, convert: Convert) -> Result<Value> {
    let (name, bytes) = read_bytes("--file", path)?;
    let documents = tepui_spec_file::parse_documents(&bytes);
    let mut documents = documents.map_err(|problem| refuse_definitions(&name, &[problem]))?;
    let definitions = inline_sources(path, &mut documents).and_then(|()| convert(&documents));
    let definitions = definitions.map_err(|problems| refuse_definitions(&name, &problems))?;
    warn(&name, &definitions.warnings);
    Ok(definitions.value)
}

/// Reads each `files[].source` in the documents of the file at `path`. Those of standard input are
/// relative to the working directory.
pub(crate) fn inline_sources(path: &Path, documents: &mut [Node]) -> Result<(), Vec<Diagnostic>> {
    let directory = path.parent().unwrap_or(path);
    tepui_spec_file::inline_sources(documents, &|name| read_source(&directory.join(name)))
}

fn read_source(path: &Path) -> Result<String, String> {
    const REMEDY: &str = "put it into the image, or fetch it";
    let (mut bytes, name) = (Vec::new(), path.display());
    let limit = MAX_FILE_BYTES as u64 + 1;
    let result = File::open(path).and_then(|it| it.take(limit).read_to_end(&mut bytes));
    result.map_err(|error| format!("cannot read {name}: {error}"))?;
    if bytes.len() > MAX_FILE_BYTES {
        let limit = MAX_FILE_BYTES >> 10;
        return Err(format!("{name} is larger than {limit} KB; {REMEDY}"));
    }
    String::from_utf8(bytes).map_err(|_| format!("{name} is not UTF-8 text; convert it, {REMEDY}"))
}

/// Reads the file that `flag` names. Returns its name for messages, and its contents.
pub(crate) fn read_bytes(flag: &str, path: &Path) -> Result<(String, Vec<u8>)> {
    let (name, bytes) = match path.to_str() {
        Some("-") => {
            let mut bytes = Vec::new();
            let result = std::io::stdin().read_to_end(&mut bytes);
            ("standard input".to_owned(), result.map(|_| bytes))
        }
        _ => (path.display().to_string(), std::fs::read(path)),
    };
    let bytes = bytes.with_context(|| {
        FailureKind::Usage.with_message(format!("cannot read {flag}={}", path.display()))
    })?;
    Ok((name, bytes))
}

/// Prints warnings about the file `name`.
pub(crate) fn warn(name: &str, warnings: &[Diagnostic]) {
    for warning in warnings {
        eprintln!("tepui: warning: {name}: {warning}");
    }
}

/// Returns the usage error for the errors in the file `name`.
pub(crate) fn refuse(name: &str, errors: &[Diagnostic]) -> anyhow::Error {
    FailureKind::Usage.error(report(name, errors))
}

/// Like [`refuse`], for the commands that do not read Compose files.
fn refuse_definitions(name: &str, errors: &[Diagnostic]) -> anyhow::Error {
    let mut message = report(name, errors);
    if has_compose_name(Path::new(name)) {
        message += "\nThis is named like a Compose file, which only `tepui apply` reads; see \
                    /manual/docs/run/compose.md on a master.";
    }
    FailureKind::Usage.error(message)
}

fn has_compose_name(path: &Path) -> bool {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    path.extension()
        .is_some_and(|it| it == "yaml" || it == "yml")
        && (stem == "compose" || stem.starts_with("docker-compose"))
}

fn report(name: &str, errors: &[Diagnostic]) -> String {
    if let [error] = errors {
        return format!("{name}: {error}");
    }
    let shown = errors.iter().take(MAX_SHOWN_ERRORS);
    let mut lines = vec![format!("{name} has {} errors:", errors.len())];
    lines.extend(shown.map(ToString::to_string));
    if errors.len() > MAX_SHOWN_ERRORS {
        lines.push(format!("and {} more", errors.len() - MAX_SHOWN_ERRORS));
    }
    lines.join("\n  ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_file_is_a_usage_error_that_names_every_mistake() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "id: /web\ncpu: 1\nreplicas: 2\n").unwrap();
        let error = read_services(file.path()).unwrap_err();
        assert_eq!(FailureKind::from_error(&error), Some(FailureKind::Usage));
        let expected = format!(
            "{} has 2 errors:\n  line 2: unknown key \"cpu\"; did you mean \"cpus\"?\n  \
             line 3: unknown key \"replicas\"; did you mean \"instances\"?",
            file.path().display()
        );
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn sources_are_read_beside_the_definition() {
        let dir = tempfile::tempdir().unwrap();
        let write =
            |name: &str, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).unwrap();
        write("a.conf", b"~\r\n");
        write("binary", b"\xff");
        write("large", &vec![b'a'; MAX_FILE_BYTES + 1]);
        let path = dir.path().join("definition.yaml");
        let read_group = |keys: &str| {
            let text = format!("groups:\n- apps:\n  - {{id: a, files: [{{path: p, {keys}}}]}}");
            write("definition.yaml", text.as_bytes());
            read_services(&path)
        };
        let expected = serde_json::json!([{"path": "p", "content": "~\r\n"}]);
        let group = read_group("source: a.conf").unwrap();
        assert_eq!(group["groups"][0]["apps"][0]["files"], expected);
        for (keys, cause) in [
            ("source: missing", "line 3: files.source: cannot read"),
            ("source: binary", "is not UTF-8 text"),
            ("source: large", "is larger than 64 KB"),
            ("source: [a.conf]", "expected the name of a local file"),
            ("source: a.conf, content: b", "remove one"),
            ("template: true", "needs content"),
        ] {
            let error = read_group(keys).unwrap_err().to_string();
            assert!(error.contains(cause), "{keys}: {error}");
        }
        write(
            "definition.yaml",
            b"{name: j, files: [{path: p, source: a.conf}]}",
        );
        assert_eq!(read_jobs(&path).unwrap()["files"], expected);
    }

    #[test]
    fn a_compose_file_is_recognized_by_its_name() {
        let dir = tempfile::tempdir().unwrap();
        for (name, is_compose) in [
            ("compose.yaml", true),
            ("docker-compose.prod.yml", true),
            ("composer.yaml", false),
        ] {
            let path = dir.path().join(name);
            std::fs::write(&path, "services:\n  web: {image: nginx}\n").unwrap();
            let error = read_services(&path).unwrap_err().to_string();
            assert_eq!(error.contains("compose.md"), is_compose, "{error}");
            std::fs::write(&path, "id: web\n").unwrap();
            read_services(&path).unwrap();
        }
    }
}
