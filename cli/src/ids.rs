//! Resolves the IDs that users type. Any unique prefix or suffix is accepted.
//!
//! Tables of limited width shorten IDs (see `output`), either to a suffix such as `c8d2-S0` or by
//! eliding the middle, as in `app-1…f33a`. Both forms are accepted as input.

use crate::{
    exit_code::FailureKind,
    lists::{
        columns::ListSpec,
        pages::{ListQuery, quote_value},
    },
};
use anyhow::{Result, ensure};
use serde_json::Value;
use tepui_operator_api::{Api, text};

/// Marks the elided part of a table cell.
pub(crate) const ELLIPSIS: char = '…';
/// The value of [`ListSpec::singular`] for tasks.
const TASK_KIND: &str = "task";
/// Maximum number of matches listed in the error for an ambiguous ID.
const MAX_LISTED_MATCHES: usize = 10;

/// Returns the row that `input` identifies: by its ID, by another name field, or by a unique
/// partial ID. Among tasks with the same ID, a non-terminal one is preferred, then the newest.
///
/// # Errors
/// There is no match, or more than one.
pub(crate) async fn resolve(api: &Api, list: &'static ListSpec, input: &str) -> Result<Value> {
    let fetch = |filter: String, columns: String| {
        let query = ListQuery {
            path: list.path,
            filter,
            columns,
            ..ListQuery::default()
        };
        query.fetch_all(api)
    };
    // Task IDs are unique only within a framework, so `FRAMEWORK/TASK` is accepted.
    let (framework, input) = match input.split_once('/') {
        Some((framework, id)) if list.singular == TASK_KIND => (Some(framework), id),
        _ => (None, input),
    };
    let fetch_exact =
        |field: &str, value: &str| fetch(format!("{field}={}", quote_value(value)), String::new());
    for field in list.name_fields {
        let mut rows = fetch_exact(field, input).await?;
        // The master's filter is case-insensitive, and for `host` also finds the host's name.
        rows.retain(|row| text(row, field) == input || row["host_name"] == input);
        rows.retain(|row| framework.is_none_or(|it| text(row, "framework") == it));
        if rows.iter().any(|row| !(list.is_terminated)(row)) {
            rows.retain(|row| !(list.is_terminated)(row));
        }
        if !rows.is_empty() {
            let ids = rows.iter().map(|row| text(row, list.id_field)).collect();
            require_unique(list.singular, list.list_command, input, ids)?;
            ensure_single_framework(list, input, &rows)?;
            return Ok(rows.swap_remove(0));
        }
    }
    let parts = input.split(ELLIPSIS).filter(|it| !it.is_empty());
    let parts: Vec<String> = parts
        .map(|it| format!("{}~{}", list.id_field, quote_value(it)))
        .chain(framework.map(|it| format!("framework={}", quote_value(it))))
        .collect();
    let rows = if parts.is_empty() {
        Vec::new()
    } else {
        fetch(parts.join(" "), list.id_field.to_owned()).await?
    };
    let ids = rows.iter().map(|row| text(row, list.id_field));
    let id = resolve_partial(list.singular, list.list_command, input, ids)?;
    let mut rows = fetch_exact(list.id_field, &id).await?;
    rows.retain(|row| text(row, list.id_field) == id);
    rows.retain(|row| framework.is_none_or(|it| text(row, "framework") == it));
    if rows.iter().any(|row| !(list.is_terminated)(row)) {
        rows.retain(|row| !(list.is_terminated)(row));
    }
    ensure!(!rows.is_empty(), "{} {id} no longer exists", list.singular);
    ensure_single_framework(list, &id, &rows)?;
    Ok(rows.swap_remove(0))
}

/// Rejects an ambiguous task ID that is active in several frameworks.
fn ensure_single_framework(list: &ListSpec, input: &str, rows: &[Value]) -> Result<()> {
    let live = rows.iter().filter(|row| !(list.is_terminated)(row));
    let names = live.map(|row| format!("{}/{}", text(row, "framework"), text(row, list.id_field)));
    let names: Vec<String> = names.collect();
    if list.singular == TASK_KIND && names.len() > 1 {
        require_unique(
            list.singular,
            list.list_command,
            input,
            names.iter().map(String::as_str).collect(),
        )
        .map(drop)
    } else {
        Ok(())
    }
}

/// Returns the ID in `ids` that equals `input`, or else the only one with that prefix or suffix.
/// `kind` and `list_command` are used in the error message.
pub(crate) fn resolve_partial<'a>(
    kind: &str,
    list_command: &str,
    input: &str,
    ids: impl Iterator<Item = &'a str>,
) -> Result<String> {
    let matches: Vec<&str> = ids.filter(|id| matches_partial(id, input)).collect();
    match matches.iter().find(|it| **it == input) {
        Some(id) => Ok((*id).to_owned()),
        None => require_unique(kind, list_command, input, matches),
    }
}

/// Returns the only match for `input`, or an error if there is none or several.
pub(crate) fn require_unique(
    kind: &str,
    list_command: &str,
    input: &str,
    mut matches: Vec<&str>,
) -> Result<String> {
    matches.sort_unstable();
    matches.dedup();
    match matches.as_slice() {
        [] => Err(FailureKind::NotFound.error(format!(
            "{kind} {input:?} not found; run `{list_command}` to list them"
        ))),
        [id] => Ok((*id).to_owned()),
        several => {
            let listed = several[..several.len().min(MAX_LISTED_MATCHES)].join(", ");
            let more = match several.len().saturating_sub(MAX_LISTED_MATCHES) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            let message = format!("{kind} {input:?} is ambiguous; it matches {listed}{more}");
            Err(FailureKind::Usage.error(message))
        }
    }
}

fn matches_partial(id: &str, input: &str) -> bool {
    match input.split_once(ELLIPSIS) {
        Some((prefix, suffix)) => {
            id.len() >= prefix.len() + suffix.len()
                && id.starts_with(prefix)
                && id.ends_with(suffix)
        }
        None => !input.is_empty() && (id.starts_with(input) || id.ends_with(input)),
    }
}

/// Shortens a master-generated ID such as `<uuid>-S0` to the last four characters of the UUID plus
/// the suffix. Other IDs are returned unchanged.
pub(crate) fn abbreviate(id: &str) -> &str {
    const UUID_LEN: usize = 36;
    let is_generated = id.len() > UUID_LEN
        && id
            .bytes()
            .take(UUID_LEN)
            .all(|it| it == b'-' || it.is_ascii_hexdigit())
        && id.as_bytes()[UUID_LEN] == b'-'
        && id.bytes().take(UUID_LEN).filter(|it| *it == b'-').count() == 4;
    if is_generated {
        &id[UUID_LEN - 4..]
    } else {
        id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_unique_partial_id() {
        let uuid = "15a92037-0808-4462-babb-122b5c06c8d2";
        let agents = [
            format!("{uuid}-S0"),
            format!("{uuid}-S10"),
            "run".into(),
            "run-2".into(),
        ];
        let resolve_input =
            |input: &str| resolve_partial("agent", "x", input, agents.iter().map(String::as_str));
        for (input, index) in [
            ("S0", 0),
            (abbreviate(&agents[0]), 0),
            (&agents[1], 1),
            ("15a9…S10", 1),
            ("run", 2),
            ("run-", 3),
        ] {
            assert_eq!(
                resolve_input(input).ok().as_ref(),
                Some(&agents[index]),
                "{input}"
            );
        }
        for (input, kind, fragment) in [
            ("15a9", FailureKind::Usage, "S0, "),
            ("15a9…", FailureKind::Usage, "S10"),
            ("S1", FailureKind::NotFound, "run `x` to list them"),
            ("", FailureKind::NotFound, "not found"),
        ] {
            let error = resolve_input(input).unwrap_err();
            assert_eq!(FailureKind::from_error(&error), Some(kind), "{input}");
            assert!(error.to_string().contains(fragment), "{error}");
        }
    }

    #[test]
    fn abbreviates_only_master_generated_ids() {
        let id = "15a92037-0808-4462-babb-122b5c06c8d2-0001";
        assert_eq!(abbreviate(id), "c8d2-0001");
        let task = "web.instance-01a2caab-20f3-7021-bf78-d55c4d6112da._app.1";
        for id in [task, "run-fa07dc59", "", "é", &id[..36], &"x".repeat(60)] {
            assert_eq!(abbreviate(id), id);
        }
    }
}
