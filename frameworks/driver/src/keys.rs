//! Names in the state service.

/// Where a scheduler has its rows.
#[derive(Debug, Clone)]
pub(crate) struct Folder {
    /// Who leads, under its lease: a [`Leader`](crate::Leader).
    pub leader: String,
    /// The framework's id.
    pub framework: String,
    /// The format version of the rows.
    pub format: String,
    /// Before the names of the machine's rows.
    pub rows: String,
}

impl Folder {
    pub fn new(name: &str) -> Folder {
        Folder {
            leader: format!("{name}/leader"),
            framework: format!("{name}/framework"),
            format: format!("{name}/format"),
            rows: format!("{name}/rows/"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_variable_names_are_unchanged() {
        let Folder {
            leader,
            framework,
            format,
            rows,
        } = Folder::new("a");
        assert_eq!(
            [leader, framework, format, rows],
            ["a/leader", "a/framework", "a/format", "a/rows/"]
        );
    }
}
