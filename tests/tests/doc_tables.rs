//! Generates and checks the support tables in `docs/`, which state how each endpoint, parameter and
//! field of an upstream API is handled.

use anyhow::{Context, Result, ensure};
use std::{fmt::Write as _, path::Path};

/// A support rule: kind, scope and name (the method, for endpoints) of the API items it covers,
/// their support status, and the test that demonstrates it (file and function name).
///
/// A trailing `*` matches any suffix. The first matching rule wins.
pub type SupportRule = (
    &'static str,
    &'static str,
    &'static str,
    &'static str,
    &'static str,
);

/// A documentation page with support tables, and the inputs that generate them.
#[derive(Debug)]
pub struct SupportPage {
    /// TSV inventory of the API, relative to `tests/golden`. The first columns are kind, scope,
    /// name and method.
    pub api_inventory: &'static str,
    /// Path of the page, which is in `docs/reference`.
    pub page: &'static str,
    /// The item kind and heading of each table.
    pub kinds: &'static [(&'static str, &'static str)],
    /// The support rules, in matching order.
    pub rules: &'static [SupportRule],
    /// Returns whether items of this kind and scope are covered by another page or test.
    pub is_covered_elsewhere: fn(&str, &str) -> bool,
    /// Returns the path of an item as users know it.
    pub display_path: fn(&[&str]) -> String,
}

impl SupportPage {
    /// Checks that the page matches the rules. With `UPDATE=1`, rewrites its tables instead.
    ///
    /// # Errors
    /// If an item has no rule, or a rule has no item or test.
    pub fn check(&self) -> Result<()> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let api = std::fs::read_to_string(root.join("tests/golden").join(self.api_inventory))?;
        let rows = api.lines().skip(1);
        let rows: Vec<Vec<&str>> = rows.map(|it| it.split('\t').collect()).collect();
        let (mut tables, mut used) = (String::new(), vec![false; self.rules.len()]);
        for (kind, title) in self.kinds {
            write!(
                tables,
                "## {title}\n\n| Name | Support | Test |\n|---|---|---|\n"
            )?;
            let is_listed =
                |row: &&Vec<&str>| row[0] == *kind && !(self.is_covered_elsewhere)(kind, row[1]);
            for (label, rule_index) in self.table_lines(rows.iter().filter(is_listed))? {
                used[rule_index] = true;
                let test = test_link_cell(&root, self.rules[rule_index].4)?;
                writeln!(
                    tables,
                    "| {label} | {} | {test} |",
                    self.rules[rule_index].3
                )?;
            }
            tables.push('\n');
        }
        let is_known = |row: &Vec<&str>| {
            (self.is_covered_elsewhere)(row[0], row[1])
                || self.kinds.iter().any(|it| it.0 == row[0])
        };
        let unlisted = rows.iter().find(|it| !is_known(it));
        ensure!(unlisted.is_none(), "no table covers {unlisted:?}");
        let unused_rules = self.rules.iter().zip(&used).filter(|(_, used)| !**used);
        let unused_rules: Vec<&SupportRule> = unused_rules.map(|(rule, _)| rule).collect();
        ensure!(
            unused_rules.is_empty(),
            "rules match no API item: {unused_rules:?}"
        );
        tepui_format_test::assert_generated(self.page, "support", &tables);
        Ok(())
    }

    /// Returns the label and rule index of each table line. Consecutive fields of one type that
    /// match the same rule share a line.
    fn table_lines<'a>(
        &self,
        rows: impl Iterator<Item = &'a Vec<&'a str>>,
    ) -> Result<Vec<(String, usize)>> {
        let mut lines: Vec<(String, usize)> = Vec::new();
        for row in rows {
            let (kind, scope, name, method) = (row[0], row[1], row[2], row[3]);
            let match_key = if kind == "endpoint" { method } else { name };
            let mut rules = self.rules.iter();
            let rule_index = rules.position(|it| {
                matches_pattern(it.0, kind)
                    && matches_pattern(it.1, scope)
                    && matches_pattern(it.2, match_key)
            });
            let rule_index = rule_index
                .with_context(|| format!("{kind} {scope} {name} matches no support rule"))?;
            let label = match kind {
                "endpoint" => format!("`{method} {}`", (self.display_path)(row)),
                "query" => format!("`{method} {}?{name}`", (self.display_path)(row)),
                "field" | "rule" => format!("{scope}: `{name}`"),
                _ if name.is_empty() => format!("`{scope}`"),
                _ => format!("`{name}`"),
            };
            // Skips a header that is repeated for another path.
            if lines.last().is_some_and(|it| it.0 == label) {
                continue;
            }
            let last = lines
                .last_mut()
                .filter(|it| kind == "field" && it.1 == rule_index);
            match last.filter(|it| it.0.starts_with(&format!("{scope}: "))) {
                Some(line) => write!(line.0, ", `{name}`")?,
                None => lines.push((label, rule_index)),
            }
        }
        Ok(lines)
    }
}

fn matches_pattern(pattern: &str, text: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => text.starts_with(start),
        None => text == pattern,
    }
}

/// Returns a table cell that links to a test, after checking that the test exists.
fn test_link_cell(root: &Path, test: &str) -> Result<String> {
    let (file, name) = test
        .split_once(' ')
        .context("a rule must name its test as \"file function\"")?;
    let source = std::fs::read_to_string(root.join(file)).with_context(|| file.to_owned())?;
    ensure!(
        source.contains(&format!("fn {name}(")),
        "{file}: test {name} not found"
    );
    Ok(format!("[`{name}`](../../{file})"))
}
