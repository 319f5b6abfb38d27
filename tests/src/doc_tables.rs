//! Pages of `docs/` that say what becomes of each row of an API that somebody else had: its endpoints, parameters,
//! fields.

use anyhow::{Context, Result, ensure};
use std::{fmt::Write as _, path::Path};

/// Kind, scope and name (of endpoints: method) of rows, what is here, and the test that shows it: its file and its name. `*` at an
/// end is anything. The first that fits counts.
pub type Rule = (
    &'static str,
    &'static str,
    &'static str,
    &'static str,
    &'static str,
);

/// A page, and what it is made of.
#[derive(Debug)]
pub struct Page {
    /// All rows, below `tests/golden`. Their first columns are kind, scope, name and method.
    pub api: &'static str,
    /// Below `docs`. Its tables begin at the first title of `kinds`.
    pub page: &'static str,
    /// A table for each: the kind of its rows, and its title.
    pub kinds: &'static [(&'static str, &'static str)],
    /// What is decided.
    pub rules: &'static [Rule],
    /// Whether another page or test looks after a row of this kind and scope.
    pub is_elsewhere: fn(&str, &str) -> bool,
    /// How people know the path of a row.
    pub path: fn(&[&str]) -> String,
}

impl Page {
    /// Compares the page with what is decided; `UPDATE=1` writes its tables.
    ///
    /// # Errors
    /// A row without a state, a state without a row or a test, or a page that says something else.
    pub fn check(&self) -> Result<()> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let api = std::fs::read_to_string(root.join("tests/golden").join(self.api))?;
        let rows = api.lines().skip(1);
        let rows: Vec<Vec<&str>> = rows.map(|it| it.split('\t').collect()).collect();
        let (mut tables, mut used) = (String::new(), vec![false; self.rules.len()]);
        for (kind, title) in self.kinds {
            write!(tables, "## {title}\n\n| | here | test |\n|---|---|---|\n")?;
            let is_told = |row: &&Vec<&str>| row[0] == *kind && !(self.is_elsewhere)(kind, row[1]);
            for (what, at) in self.table(rows.iter().filter(is_told))? {
                used[at] = true;
                let test = cell(&root, self.rules[at].4)?;
                writeln!(tables, "| {what} | {} | {test} |", self.rules[at].3)?;
            }
            tables.push('\n');
        }
        let is_known = |row: &Vec<&str>| {
            (self.is_elsewhere)(row[0], row[1]) || self.kinds.iter().any(|it| it.0 == row[0])
        };
        let lost = rows.iter().find(|it| !is_known(it));
        ensure!(lost.is_none(), "no table has {lost:?}");
        let idle = self.rules.iter().zip(&used).filter(|(_, used)| !**used);
        let idle: Vec<&Rule> = idle.map(|(rule, _)| rule).collect();
        ensure!(idle.is_empty(), "no row is meant by {idle:?}");
        self.compare(&root, &(tables.trim_end().to_owned() + "\n"))
    }

    /// What stands for each row, and its rule. Fields of a type that fare alike are one.
    fn table<'a>(
        &self,
        rows: impl Iterator<Item = &'a Vec<&'a str>>,
    ) -> Result<Vec<(String, usize)>> {
        let mut lines: Vec<(String, usize)> = Vec::new();
        for row in rows {
            let (kind, scope, name, method) = (row[0], row[1], row[2], row[3]);
            let told = if kind == "endpoint" { method } else { name };
            let mut rules = self.rules.iter();
            let at = rules.position(|it| fits(it.0, kind) && fits(it.1, scope) && fits(it.2, told));
            let at = at.with_context(|| format!("{kind} {scope} {name} has no state"))?;
            let what = match kind {
                "endpoint" => format!("`{method} {}`", (self.path)(row)),
                "query" => format!("`{method} {}?{name}`", (self.path)(row)),
                "field" | "rule" => format!("{scope}: `{name}`"),
                _ if name.is_empty() => format!("`{scope}`"),
                _ => format!("`{name}`"),
            };
            // The same header at another path.
            if lines.last().is_some_and(|it| it.0 == what) {
                continue;
            }
            let last = lines.last_mut().filter(|it| kind == "field" && it.1 == at);
            match last.filter(|it| it.0.starts_with(&format!("{scope}: "))) {
                Some(line) => write!(line.0, ", `{name}`")?,
                None => lines.push((what, at)),
            }
        }
        Ok(lines)
    }

    fn compare(&self, root: &Path, tables: &str) -> Result<()> {
        let path = root.join("docs").join(self.page);
        let page = std::fs::read_to_string(&path)?;
        let first = format!("## {}\n", self.kinds[0].1);
        let (head, known) = page.split_at(page.find(&first).context("the tables")?);
        if std::env::var_os("UPDATE").is_some() {
            return Ok(std::fs::write(&path, format!("{head}{tables}"))?);
        }
        ensure!(
            known == tables,
            "UPDATE=1 writes what docs/{} lacks",
            self.page
        );
        Ok(())
    }
}

fn fits(pattern: &str, text: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => text.starts_with(start),
        None => text == pattern,
    }
}

/// A test as a cell of the table; it has to be there.
fn cell(root: &Path, test: &str) -> Result<String> {
    let (file, name) = test.split_once(' ').context("each row has a test")?;
    let source = std::fs::read_to_string(root.join(file)).with_context(|| file.to_owned())?;
    ensure!(source.contains(&format!("fn {name}(")), "{file}: no {name}");
    Ok(format!("[`{name}`](../{file})"))
}
