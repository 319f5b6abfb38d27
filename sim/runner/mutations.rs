//! Mutation testing: bugs that are injected one at a time to show that the simulator detects them.
//!
//! A mutation is a file in `sim/mutations`. It holds a description of the bug, the path of a source
//! file, a snippet that must occur exactly once in that file, and the snippet's replacement. An
//! optional third line, `test: PACKAGE FILTER` or `scenario: NAME`, is for `scripts/mutations.sh`.

use std::path::{Path, PathBuf};

/// A bug that can be injected into the sources.
#[derive(Debug)]
pub(crate) struct Mutation {
    pub(crate) name: String,
    pub(crate) description: String,
    file: String,
    find: String,
    replace: String,
}

impl Mutation {
    fn parse(name: &str, text: &str) -> Option<Mutation> {
        let (head, rest) = text.split_once("\n<<<<\n")?;
        let mut head = head.lines();
        let (description, file) = (head.next()?, head.next()?);
        let (find, rest) = rest.split_once("\n====\n")?;
        let replace = rest
            .strip_suffix("\n>>>>\n")
            .or(rest.strip_suffix(">>>>\n"))?;
        Some(Mutation {
            name: name.to_owned(),
            description: description.to_owned(),
            file: file.to_owned(),
            find: find.to_owned(),
            replace: replace.to_owned(),
        })
    }

    /// Returns the path of the source file and its contents with the mutation applied.
    ///
    /// # Errors
    /// The file cannot be read, or the snippet does not occur in it exactly once.
    pub(crate) fn apply(&self, tree: &Path) -> Result<(PathBuf, String), String> {
        let path = tree.join(&self.file);
        let source = std::fs::read_to_string(&path)
            .map_err(|it| format!("{}: {}: {it}", self.name, path.display()))?;
        match source.matches(&self.find).count() {
            1 => Ok((path, source.replacen(&self.find, &self.replace, 1))),
            count => Err(format!(
                "{}: the snippet occurs {count} times in {}, expected exactly once",
                self.name, self.file
            )),
        }
    }
}

/// Loads all mutations, sorted by name.
///
/// # Errors
/// A mutation file cannot be read or parsed.
pub(crate) fn load_all() -> Result<Vec<Mutation>, String> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("mutations");
    let entries = std::fs::read_dir(&directory).map_err(|it| it.to_string())?;
    let mut mutations = Vec::new();
    for entry in entries {
        let path = entry.map_err(|it| it.to_string())?.path();
        let text = std::fs::read_to_string(&path).map_err(|it| it.to_string())?;
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let mutation = Mutation::parse(&name, &text);
        mutations.push(mutation.ok_or(format!("{} is not a valid mutation file", path.display()))?);
    }
    mutations.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(mutations)
}

/// Lists the mutations, or applies the named one to `tree`. Returns `true` on failure.
#[allow(dead_code)] // unused in tests/mutations.rs, which includes this file
pub(crate) fn run(name: Option<&str>, tree: Option<&Path>) -> bool {
    let outcome = load_all().and_then(|all| match (name, tree) {
        (Some(name), Some(tree)) => {
            let mutation = all.iter().find(|it| it.name == name);
            let (path, source) = mutation
                .ok_or("unknown mutation; list them with `tepui-sim mutations`")?
                .apply(tree)?;
            std::fs::write(&path, source).map_err(|it| it.to_string())
        }
        _ => {
            for it in all {
                println!("{} | {}", it.name, it.description);
            }
            Ok(())
        }
    });
    if let Err(error) = &outcome {
        eprintln!("{error}");
    }
    outcome.is_err()
}
