//! Everything that is wrong with a start, to be said at once.

use std::{error::Error, fmt, path::Path};

/// What was found so far, a sentence each.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StartupErrors(Vec<String>);

impl StartupErrors {
    /// Writes one down.
    pub fn add(&mut self, message: impl Into<String>) {
        let message = message.into();
        if !self.0.contains(&message) {
            self.0.push(message);
        }
    }

    /// The value; what is wrong with it is written down, and `instead` lets the search go on.
    pub fn unwrap_or<T, E>(&mut self, result: Result<T, E>, fallback: T) -> T
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        result.unwrap_or_else(|error| {
            self.add(tepui_errors::chain(&*error.into()));
            fallback
        })
    }

    /// Writes down what is wrong, if something is.
    pub fn check<E>(&mut self, result: Result<(), E>)
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.unwrap_or(result, ());
    }

    /// The sentences.
    pub fn messages(&self) -> &[String] {
        &self.0
    }

    /// An error with all of them, if there are any.
    ///
    /// # Errors
    /// Itself, when it is not empty.
    pub fn finish(self) -> Result<(), StartupErrors> {
        match self.0.is_empty() {
            true => Ok(()),
            false => Err(self),
        }
    }
}

impl fmt::Display for StartupErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

impl Error for StartupErrors {}

/// Whether files can be made in a folder, or where the folder itself will be: by making one, which
/// is removed at once. Rights alone do not tell (`/proc`, disks that can only be read).
///
/// # Errors
/// Why not.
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

/// Whether a file can be read.
///
/// # Errors
/// Why not.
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
