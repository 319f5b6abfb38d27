//! Collects configuration errors at startup, so that all of them are reported at once.

use std::{error::Error, fmt, path::Path};

/// The error messages collected so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StartupErrors(Vec<String>);

impl StartupErrors {
    /// Records an error message, unless it is a duplicate.
    pub fn add(&mut self, message: impl Into<String>) {
        let message = message.into();
        if !self.0.contains(&message) {
            self.0.push(message);
        }
    }

    /// Returns the value of `result`. On error, records it and returns `fallback`, so that
    /// validation can continue.
    pub fn unwrap_or<T, E>(&mut self, result: Result<T, E>, fallback: T) -> T
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        result.unwrap_or_else(|error| {
            self.add(tepui_errors::chain(&*error.into()));
            fallback
        })
    }

    /// Records the error of `result`, if any.
    pub fn check<E>(&mut self, result: Result<(), E>)
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.unwrap_or(result, ());
    }

    /// Returns the recorded messages.
    pub fn messages(&self) -> &[String] {
        &self.0
    }

    /// Converts the collection into a `Result`.
    ///
    /// # Errors
    /// Returns `self` if any error was recorded.
    pub fn finish(self) -> Result<(), StartupErrors> {
        if self.0.is_empty() { Ok(()) } else { Err(self) }
    }
}

impl fmt::Display for StartupErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

impl Error for StartupErrors {}

/// Checks that files can be created in `dir` or, if it does not exist yet, in its nearest existing
/// ancestor.
///
/// Creates and removes a probe file, because permissions alone are not conclusive (`/proc`,
/// read-only file systems).
///
/// # Errors
/// Returns a message with the path and the cause.
pub fn check_writable(dir: &Path) -> Result<(), String> {
    let existing = dir.ancestors().find(|it| it.exists());
    let existing = existing.unwrap_or_else(|| Path::new("."));
    if !existing.is_dir() {
        let (dir, existing) = (dir.display(), existing.display());
        return Err(format!(
            "cannot write to {dir}: {existing} is not a directory"
        ));
    }
    let probe = existing.join(format!(".tepui-check-{}", std::process::id()));
    let result = std::fs::File::create(&probe).and_then(|_| std::fs::remove_file(&probe));
    result.map_err(|error| {
        let (dir, existing) = (dir.display(), existing.display());
        format!("cannot write to {dir}: {existing}: {error}")
    })
}

/// Checks that `file` can be opened for reading and is not a directory.
///
/// # Errors
/// Returns a message with the path and the cause.
pub fn check_readable(file: &Path) -> Result<(), String> {
    let opened = std::fs::File::open(file).and_then(|it| it.metadata());
    match opened {
        Ok(it) if it.is_dir() => Err(format!("{} is a directory", file.display())),
        Ok(_) => Ok(()),
        Err(error) => Err(format!("cannot read {}: {error}", file.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collects_errors_without_duplicates() {
        let mut errors = StartupErrors::default();
        assert_eq!(errors.unwrap_or("x".parse::<u8>(), 7), 7);
        assert_eq!(errors.unwrap_or("5".parse::<u8>(), 7), 5);
        errors.check(Err::<(), _>("no"));
        errors.check(Err::<(), _>("no"));
        let error = errors.finish().unwrap_err();
        assert_eq!(error.to_string(), "invalid digit found in string\nno");
        assert_eq!(StartupErrors::default().finish(), Ok(()));
    }

    #[test]
    fn detects_unwritable_and_unreadable_paths() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(check_writable(&dir.path().join("a/b")), Ok(()));
        assert!(!dir.path().join("a").exists());
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();
        assert!(
            check_writable(&file.join("x"))
                .unwrap_err()
                .contains("not a directory")
        );
        assert!(check_writable(Path::new("/proc/none")).is_err());
        assert_eq!(check_readable(&file), Ok(()));
        assert!(check_readable(dir.path()).is_err());
    }
}
