//! Pages of `docs/` that say what becomes of each row of an API that somebody else had: its endpoints, parameters,
//! fields.

use anyhow::{Context, Result, ensure};
use std::{fmt::Write as _, path::Path};

/// Kind, scope and name (of endpoints: method) of rows, what is here, and the test that shows it: its file and its name. `*` at an
/// end is anything. The first that fits counts.
pub type SupportRule = (
    &'static str,
    &'static str,
    &'static str,
    &'static str,
    &'static str,
);

/// A page, and what it is made of.
#[derive(Debug)]
pub struct SupportPage {
    /// All rows, below `tests/golden`. Their first columns are kind, scope, name and method.
    pub api_inventory: &'static str,
    /// Below `docs`. Its tables begin at the first title of `kinds`.
    pub page: &'static str,
    /// A table for each: the kind of its rows, and its title.
    pub kinds: &'static [(&'static str, &'static str)],
    /// What is decided.
    pub rules: &'static [SupportRule],
    /// Whether another page or test looks after a row of this kind and scope.
    pub is_covered_elsewhere: fn(&str, &str) -> bool,
    /// How people know the path of a row.
    pub display_path: fn(&[&str]) -> String,
}

impl SupportPage {
    /// Compares the page with what is decided; `UPDATE=1` writes its tables.
    ///
    /// # Errors
    /// A row without a state, a state without a row or a test, or a page that says something else.
    pub fn check(&self) -> Result<()> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let api = std::fs::read_to_string(root.join("tests/golden").join(self.api_inventory))?;
        let rows = api.lines().skip(1);
        let rows: Vec<Vec<&str>> = rows.map(|it| it.split('\t').collect()).collect();
        let (mut tables, mut used) = (String::new(), vec![false; self.rules.len()]);
        for (kind, title) in self.kinds {
            write!(tables, "## {title}\n\n| | here | test |\n|---|---|---|\n")?;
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
        self.compare_or_update(&root, &(tables.trim_end().to_owned() + "\n"))
    }

    /// What stands for each row, and its rule. Fields of a type that fare alike are one.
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
            // The same header at another path.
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

    fn compare_or_update(&self, root: &Path, tables: &str) -> Result<()> {
        let path = root.join("docs").join(self.page);
        let page = std::fs::read_to_string(&path)?;
        let first_heading = format!("## {}\n", self.kinds[0].1);
        let (head, current_tables) = page.split_at(
            page.find(&first_heading)
                .context("the page lacks the first table heading")?,
        );
        if std::env::var_os("UPDATE").is_some() {
            return Ok(std::fs::write(&path, format!("{head}{tables}"))?);
        }
        ensure!(
            current_tables == tables,
            "docs/{} is out of date; run the test with UPDATE=1 to regenerate it",
            self.page
        );
        Ok(())
    }
}

fn matches_pattern(pattern: &str, text: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => text.starts_with(start),
        None => text == pattern,
    }
}

/// A test as a cell of the table; it has to be there.
fn test_link_cell(root: &Path, test: &str) -> Result<String> {
    let (file, name) = test
        .split_once(' ')
        .context("a rule must name its test as \"file function\"")?;
    let source = std::fs::read_to_string(root.join(file)).with_context(|| file.to_owned())?;
    ensure!(
        source.contains(&format!("fn {name}(")),
        "{file}: test {name} not found"
    );
    Ok(format!("[`{name}`](../{file})"))
}
