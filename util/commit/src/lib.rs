//! The commit that a program is built from, for `--version`.
//!
//! This is a macro because a build script would recompile its whole package, and every dependent,
//! after each commit. Only the crate that calls the macro is recompiled, so call it in `main.rs`.

use proc_macro::TokenStream;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// `git archive` writes the commit into this file; see `.gitattributes`.
const ARCHIVED_COMMIT: &str = "util/commit/archived-commit";
const ABBREVIATED_LENGTH: usize = 8;

/// Expands to the abbreviated commit as a `&'static str`, or to `"unknown"` if the source is
/// neither a Git checkout nor the output of `git archive`.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let mut directories = package.ancestors();
    let root = directories.find(|directory| directory.join(ARCHIVED_COMMIT).exists());
    let root = root.unwrap_or(&package);
    // Including a file makes Cargo recompile the caller when the file changes.
    let includes: String = source_files(root)
        .iter()
        .filter_map(|path| path.to_str())
        .map(|path| format!("#[cfg(not(test))] const _: &[u8] = include_bytes!({path:?});"))
        .collect();
    let commit = read_commit(root).unwrap_or_else(|| "unknown".to_owned());
    let block = format!("{{ {includes} {commit:?} }}");
    block.parse().expect("the literals are escaped")
}

fn read_commit(root: &Path) -> Option<String> {
    let abbreviate = |hash: String| {
        let start = hash.get(..ABBREVIATED_LENGTH)?;
        let is_hash = start.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hash.then(|| start.to_owned())
    };
    let archived = fs::read_to_string(root.join(ARCHIVED_COMMIT)).ok();
    archived
        .and_then(abbreviate)
        .or_else(|| abbreviate(git(root, &["rev-parse", "HEAD"])?))
}

/// Returns the files of which at least one changes with the commit.
fn source_files(root: &Path) -> Vec<PathBuf> {
    let branch = git(root, &["symbolic-ref", "HEAD"]);
    ["HEAD", "logs/HEAD", "reftable/tables.list"]
        .into_iter()
        .chain(branch.as_deref())
        .filter_map(|name| git(root, &["rev-parse", "--git-path", name]))
        .chain([ARCHIVED_COMMIT.to_owned()])
        .map(|path| root.join(path))
        .filter(|path| path.is_file())
        .collect()
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    // Otherwise Git would use any repository that the source was copied into.
    command.current_dir(root).arg("--git-dir=.git");
    let output = command.args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(path: PathBuf, text: &str) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    #[test]
    fn archive_names_its_commit_and_a_plain_copy_names_none() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join(ARCHIVED_COMMIT);
        write(file.clone(), "$Format:%H$\n");
        assert_eq!(read_commit(root.path()), None);
        write(file.clone(), &"0123456789".repeat(4));
        assert_eq!(read_commit(root.path()).as_deref(), Some("01234567"));
        assert_eq!(source_files(root.path()), [file]);
    }
}
