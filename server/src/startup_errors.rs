//! Everything that is wrong with a start, to be said at once.

use std::{error::Error, fmt, path::Path};

/// What was found so far, a sentence each.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Problems(Vec<String>);

impl Problems {
    /// Writes one down.
    pub fn add(&mut self, problem: impl Into<String>) {
        let problem = problem.into();
        if !self.0.contains(&problem) {
            self.0.push(problem);
        }
    }

    /// The value; what is wrong with it is written down, and `instead` lets the search go on.
    pub fn or<T, E>(&mut self, result: Result<T, E>, instead: T) -> T
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        result.unwrap_or_else(|error| {
            self.add(tepui_errors::chain(&*error.into()));
            instead
        })
    }

    /// Writes down what is wrong, if something is.
    pub fn check<E>(&mut self, result: Result<(), E>)
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.or(result, ());
    }

    /// The sentences.
    pub fn list(&self) -> &[String] {
        &self.0
    }

    /// An error with all of them, if there are any.
    ///
    /// # Errors
    /// Itself, when it is not empty.
    pub fn finish(self) -> Result<(), Problems> {
        match self.0.is_empty() {
            true => Ok(()),
            false => Err(self),
        }
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

impl Error for Problems {}

/// Whether files can be made in a folder, or where the folder itself will be: by making one, which
/// is removed at once. Rights alone do not tell (`/proc`, disks that can only be read).
///
/// # Errors
/// Why not.
pub fn can_write(folder: &Path) -> Result<(), String> {
    let existing = folder.ancestors().find(|it| it.exists());
    let existing = existing.unwrap_or_else(|| Path::new("."));
    if !existing.is_dir() {
        let (folder, existing) = (folder.display(), existing.display());
        return Err(format!(
            "{folder} cannot be written: {existing} is no folder"
        ));
    }
    let probe = existing.join(format!(".tepui-check-{}", std::process::id()));
    let made = std::fs::File::create(&probe).and_then(|_| std::fs::remove_file(&probe));
    made.map_err(|error| {
        let (folder, existing) = (folder.display(), existing.display());
        format!("{folder} cannot be written: {existing}: {error}")
    })
}

/// Whether a file can be read.
///
/// # Errors
/// Why not.
pub fn can_read(file: &Path) -> Result<(), String> {
    let opened = std::fs::File::open(file).and_then(|it| it.metadata());
    match opened {
        Ok(it) if it.is_dir() => Err(format!("{} is a folder", file.display())),
        Ok(_) => Ok(()),
        Err(error) => Err(format!("{} cannot be read: {error}", file.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_of_them_are_kept_once() {
        let mut problems = Problems::default();
        assert_eq!(problems.or("x".parse::<u8>(), 7), 7);
        assert_eq!(problems.or("5".parse::<u8>(), 7), 5);
        problems.check(Err::<(), _>("no"));
        problems.check(Err::<(), _>("no"));
        let error = problems.finish().unwrap_err();
        assert_eq!(error.to_string(), "invalid digit found in string\nno");
        assert_eq!(Problems::default().finish(), Ok(()));
    }

    #[test]
    fn folders_that_cannot_be() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(can_write(&folder.path().join("a/b")), Ok(()));
        assert!(!folder.path().join("a").exists());
        let file = folder.path().join("file");
        std::fs::write(&file, "").unwrap();
        assert!(
            can_write(&file.join("x"))
                .unwrap_err()
                .contains("no folder")
        );
        assert!(can_write(Path::new("/proc/none")).is_err());
        assert_eq!(can_read(&file), Ok(()));
        assert!(can_read(folder.path()).is_err());
    }
}
