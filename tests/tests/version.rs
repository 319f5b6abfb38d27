//! The version that programs print, and its copies outside `Cargo.toml`.

use anyhow::Result;
use regex::Regex;
use std::{fs, path::Path, process::Command};
use tepui_tests::cluster::binary;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// What precedes the version in the name of a package or an archive.
const FILE_NAME: &str = "tepui(?:-cluster)?[-_]";
const PARENT_POM: &str = "(?s)<parent>.*?<version>";

/// Each file with copies of the version, and the pattern that precedes them.
const COPIES: &[(&str, &str)] = &[
    ("CHANGELOG.md", r"(?s)\A.*?\n## "),
    ("clients/java/pom.xml", r"\n  <version>"),
    ("clients/java/driver/pom.xml", PARENT_POM),
    ("clients/java/integration-tests/pom.xml", PARENT_POM),
    ("clients/python/pyproject.toml", r#"\nversion = ""#),
    ("deploy/ansible/examples/inventory.ini", FILE_NAME),
    ("deploy/ansible/galaxy.yml", r"\nversion: "),
    (
        "deploy/ansible/roles/common/defaults/main.yml",
        "tepui_image_tag: ",
    ),
    ("deploy/salt/pillar.example", "tepui_|# version: "),
    ("deploy/tosca/types.yaml", FILE_NAME),
    ("docs/operate/ansible.md", r"`tepui_image_tag` \| `"),
    ("docs/operate/deploy.md", FILE_NAME),
    ("docs/operate/install.md", FILE_NAME),
    ("docs/operate/salt.md", FILE_NAME),
    ("docs/operate/tosca-heat.md", FILE_NAME),
    ("tests/deploy/ansible/test_roles.py", r"tepui/\{.*\}:"),
    ("tests/deploy/cluster/test_guide.py", r"tepui(?:[-_]|\\t)"),
];

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

#[test]
fn every_copy_has_the_workspace_version() -> Result<()> {
    let mut stale = Vec::new();
    for (file, prefix) in COPIES {
        let text = fs::read_to_string(root().join(file))?;
        let pattern = Regex::new(&format!(r"(?:{prefix})(\d+\.\d+\.\d+)"))?;
        assert!(pattern.is_match(&text), "{file} has no match of {pattern}");
        if pattern.captures_iter(&text).any(|copy| &copy[1] != VERSION) {
            stale.push(file);
        }
    }
    assert!(stale.is_empty(), "write {VERSION} in {stale:#?}");
    Ok(())
}

#[test]
fn every_program_prints_the_version_and_the_commit() -> Result<()> {
    let mut git = Command::new("git");
    git.current_dir(root())
        .args(["--git-dir=.git", "rev-parse", "HEAD"]);
    let is_checkout = git.output().is_ok_and(|output| output.status.success());
    let commit = if is_checkout {
        "[0-9a-f]{8}"
    } else {
        "[0-9a-f]{8}|unknown"
    };
    for suffix in ["", "-master", "-agent", "-marathon", "-chronos", "-shim"] {
        let program = format!("tepui{suffix}");
        let output = Command::new(binary(&program)).arg("--version").output()?;
        let line = String::from_utf8(output.stdout)?;
        // Scripts take the second word as the version.
        let expected = Regex::new(&format!(r"^{program} {VERSION} \(({commit})\)$"))?;
        assert!(expected.is_match(line.trim_end()), "{line}");
    }
    Ok(())
}
