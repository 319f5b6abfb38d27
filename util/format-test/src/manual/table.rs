//! Renders help texts as Markdown tables.

/// Renders a table. Cells are plain text, with code between backticks.
pub fn markdown_table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let mut table = format!("| {} |\n|{}\n", header.join(" | "), "---|".repeat(N));
    for row in rows {
        let cells = row.map(|cell| escape(&cell).replace('|', "\\|").replace('\n', " "));
        table += &format!("| {} |\n", cells.join(" | "));
    }
    table
}

/// Escapes what Markdown would take for a tag or for emphasis, except between backticks.
pub(super) fn escape(text: &str) -> String {
    let (mut escaped, mut is_code) = (String::new(), false);
    for character in text.chars() {
        is_code ^= character == '`';
        if !is_code && "<*~\\".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_is_escaped_outside_code() {
        let table = markdown_table(["A"], [["<dir>/*\n`<a|b>`".to_owned()]]);
        assert_eq!(table, "| A |\n|---|\n| \\<dir>/\\* `<a\\|b>` |\n");
    }
}
