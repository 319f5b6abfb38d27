//! Describes a binary's flags for the manual, and compares them with the upstream program's.

use super::{FlagSpec, FlagTable, KnownFlag, UnsupportedFlag, unsupported::UnsupportedPolicy};
use std::collections::BTreeSet;

impl<F> FlagTable<F> {
    /// Returns the name, default, status and description of every flag: first of those that take
    /// effect, and then of the unsupported ones.
    ///
    /// `upstream_flags` has one flag per line: process, name and deprecated name, separated by
    /// tabs.
    ///
    /// # Errors
    /// An upstream flag is missing from this table, or this table lists an unsupported flag that
    /// does not exist upstream.
    pub fn reference_rows(
        &self,
        upstream_flags: &str,
        process: &str,
    ) -> Result<Vec<[String; 4]>, String> {
        let upstream = self.match_upstream(upstream_flags, process)?;
        let mut supported: Vec<_> = self.all_flags().collect();
        supported.sort_by_key(|flag| flag.name);
        let mut unsupported = self.unsupported.to_vec();
        unsupported.sort_by_key(|flag| flag.name);
        let rows = supported
            .iter()
            .map(|flag| supported_row(flag, upstream.contains(flag.name)));
        Ok(rows
            .chain(unsupported.iter().map(unsupported_row))
            .collect())
    }

    /// Returns the names that the upstream flags have in this table.
    fn match_upstream(
        &self,
        upstream_flags: &str,
        process: &str,
    ) -> Result<BTreeSet<&'static str>, String> {
        let mut names = BTreeSet::new();
        for line in upstream_flags.lines() {
            let mut columns = line.split('\t');
            if columns.next() != Some(process) {
                continue;
            }
            let name = columns.next().unwrap_or_default();
            let alias = columns.next().unwrap_or_default();
            // These two exist only on the command line.
            if matches!(name, "help" | "version") {
                continue;
            }
            let known = self
                .find(name)
                .ok_or(format!("--{name} is missing from the flag table"))?;
            if !alias.is_empty() && self.find(alias).map(KnownFlag::name) != Some(name) {
                return Err(format!(
                    "--{alias} must be declared as an alias of --{name}"
                ));
            }
            names.insert(known.name());
        }
        match self
            .unsupported
            .iter()
            .find(|flag| !names.contains(flag.name))
        {
            Some(flag) => Err(format!("{} has no --{}", self.upstream.name, flag.name)),
            None => Ok(names),
        }
    }
}

fn supported_row(flag: &FlagSpec, is_upstream: bool) -> [String; 4] {
    let default = flag.default.filter(|value| !value.is_empty());
    let status = if is_upstream { "supported" } else { "added" };
    let range = match (flag.min, flag.max) {
        (Some(min), Some(max)) => format!(" From `{min}` to `{max}`."),
        (Some(min), None) => format!(" At least `{min}`."),
        (None, _) => String::new(),
    };
    [
        format_names(flag.name, flag.alias),
        default.map_or_else(String::new, |value| format!("`{value}`")),
        status.to_owned(),
        format!("{}{range}", flag.help),
    ]
}

fn unsupported_row(flag: &UnsupportedFlag) -> [String; 4] {
    let reason = flag.reason;
    let (status, description) = match flag.policy {
        UnsupportedPolicy::Ignore => ("ignored", reason.to_owned()),
        UnsupportedPolicy::Reject => ("rejected", reason.to_owned()),
        UnsupportedPolicy::AllowOnly(values) => (
            "restricted",
            format!("only `{}`: {reason}", values.join("`, `")),
        ),
    };
    [
        format_names(flag.name, flag.alias),
        String::new(),
        status.to_owned(),
        description,
    ]
}

fn format_names(name: &str, alias: Option<&str>) -> String {
    match alias {
        Some(alias) => format!("`--{name}`, `--{alias}`"),
        None => format!("`--{name}`"),
    }
}
