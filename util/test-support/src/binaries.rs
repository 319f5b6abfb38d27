//! Finds built programs. The variable `TEPUI_BIN` selects another directory for those that ship,
//! such as the `bin` directory of `make dist`.

use anyhow::{Result, ensure};
use std::path::PathBuf;

const PRODUCT: [&str; 6] = [
    "tepui",
    "tepui-master",
    "tepui-agent",
    "tepui-shim",
    "tepui-marathon",
    "tepui-chronos",
];

/// Returns the directory of the Cargo profile that this program was built with.
///
/// # Panics
/// If the path of this program cannot be determined.
pub fn binary_dir() -> PathBuf {
    let mut dir = std::env::current_exe().expect("the path of this program is unknown");
    dir.pop();
    // Cargo puts a test in `PROFILE/build/PACKAGE/HASH/out`.
    match dir.ancestors().nth(4) {
        Some(profile) if dir.ends_with("out") => profile.to_owned(),
        _ => dir,
    }
}

/// Returns the directory of the programs that ship.
pub fn product_dir() -> PathBuf {
    selected_dir().unwrap_or_else(binary_dir)
}

/// Returns `TEPUI_BIN` as an absolute path, unless it is unset or empty.
fn selected_dir() -> Option<PathBuf> {
    std::path::absolute(std::env::var_os("TEPUI_BIN")?).ok()
}

/// Returns the path of a program, such as `tepui`, `echo_server` or `examples/count`.
///
/// # Errors
/// If it does not exist.
pub fn binary_path(name: &str) -> Result<PathBuf> {
    find(name, selected_dir())
}

fn find(name: &str, selected_dir: Option<PathBuf>) -> Result<PathBuf> {
    let (dir, remedy) = match selected_dir.filter(|_| PRODUCT.contains(&name)) {
        Some(dir) => (
            dir,
            "set TEPUI_BIN to the absolute path of Tepui's binaries",
        ),
        None => (
            binary_dir(),
            "run scripts/build-dev.sh, or `make bench` for a release build",
        ),
    };
    let path = dir.join(name);
    ensure!(path.exists(), "{} is missing: {remedy}", path.display());
    Ok(path)
}

/// Like [`binary_path`], for tests.
///
/// # Panics
/// If the program does not exist.
pub fn binary(name: &str) -> PathBuf {
    binary_path(name).unwrap_or_else(|error| panic!("{error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_selected_directory_supplies_the_whole_product_and_nothing_else() -> Result<()> {
        let dir = tempfile::tempdir()?;
        for name in ["tepui", "helper"] {
            std::fs::write(dir.path().join(name), "")?;
        }
        let find = |name| find(name, Some(dir.path().to_owned()));
        assert_eq!(find("tepui")?, dir.path().join("tepui"));
        for (name, remedy) in [("tepui-shim", "TEPUI_BIN"), ("helper", "build-dev.sh")] {
            let error = find(name).unwrap_err().to_string();
            assert!(error.contains(remedy), "{error}");
        }
        Ok(())
    }
}
