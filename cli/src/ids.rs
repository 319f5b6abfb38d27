//! Ids as people type them: a part that only one thing has is enough.
//!
//! Tables shorten ids where a person reads them (`output`): `...8d2-S0`, or `app-1…f33a` with the
//! middle left out. What they show is taken here.

use crate::{
    lists::{
        columns::List,
        pages::{Question, quoted},
    },
    exit_code::Kind,
};
use anyhow::{Result, ensure};
use serde_json::Value;
use tepui_operator_api::{Api, text};

/// Stands for what a table left out.
pub(crate) const LEFT_OUT: char = '…';
/// How [`List::one`] calls a task.
const TASK: &str = "task";
/// Candidates that an error lists.
const LISTED: usize = 10;

/// The one row that is meant: by its id, by another name of it, or by a part of its id that no other
/// has. Of tasks with the same id the newest is taken, unless an older one still runs.
///
/// # Errors
/// There is none, or there are several.
pub(crate) async fn find(api: &Api, list: &'static List, wanted: &str) -> Result<Value> {
    let ask = |filter: String, columns: String| {
        let question = Question {
            path: list.path,
            filter,
            columns,
            ..Question::default()
        };
        question.rows(api)
    };
    // Two frameworks may call their tasks the same.
    let (framework, wanted) = match wanted.split_once('/') {
        Some((framework, id)) if list.one == TASK => (Some(framework), id),
        _ => (None, wanted),
    };
    let whole = |field: &str, value: &str| ask(format!("{field}={}", quoted(value)), String::new());
    for field in list.names {
        let mut rows = whole(field, wanted).await?;
        // The master does not mind capitals.
        rows.retain(|row| text(row, field) == wanted);
        rows.retain(|row| framework.is_none_or(|it| text(row, "framework") == it));
        if rows.iter().any(|row| !(list.is_over)(row)) {
            rows.retain(|row| !(list.is_over)(row));
        }
        if !rows.is_empty() {
            let ids = rows.iter().map(|row| text(row, list.id)).collect();
            only(list.one, list.command, wanted, ids)?;
            of_one_framework(list, wanted, &rows)?;
            return Ok(rows.swap_remove(0));
        }
    }
    let parts = wanted.split(LEFT_OUT).filter(|it| !it.is_empty());
    let parts: Vec<String> = parts
        .map(|it| format!("{}~{}", list.id, quoted(it)))
        .chain(framework.map(|it| format!("framework={}", quoted(it))))
        .collect();
    let rows = match parts.is_empty() {
        true => Vec::new(),
        false => ask(parts.join(" "), list.id.to_owned()).await?,
    };
    let ids = rows.iter().map(|row| text(row, list.id));
    let id = choose(list.one, list.command, wanted, ids)?;
    let mut rows = whole(list.id, &id).await?;
    rows.retain(|row| text(row, list.id) == id);
    rows.retain(|row| framework.is_none_or(|it| text(row, "framework") == it));
    if rows.iter().any(|row| !(list.is_over)(row)) {
        rows.retain(|row| !(list.is_over)(row));
    }
    ensure!(!rows.is_empty(), "{} {id} is gone", list.one);
    of_one_framework(list, &id, &rows)?;
    Ok(rows.swap_remove(0))
}

/// Refuses tasks of the same name that run for several frameworks.
fn of_one_framework(list: &List, wanted: &str, rows: &[Value]) -> Result<()> {
    let live = rows.iter().filter(|row| !(list.is_over)(row));
    let names = live.map(|row| format!("{}/{}", text(row, "framework"), text(row, list.id)));
    let names: Vec<String> = names.collect();
    match list.one == TASK && names.len() > 1 {
        true => only(
            list.one,
            list.command,
            wanted,
            names.iter().map(String::as_str).collect(),
        )
        .map(drop),
        false => Ok(()),
    }
}

/// The one id of `all` that is meant: the same, or the only one that begins or ends so. `what`
/// and `list` are for the error: the thing, and the command that lists them.
pub(crate) fn choose<'a>(
    what: &str,
    list: &str,
    wanted: &str,
    all: impl Iterator<Item = &'a str>,
) -> Result<String> {
    let found: Vec<&str> = all.filter(|id| is_meant(id, wanted)).collect();
    match found.iter().find(|it| **it == wanted) {
        Some(id) => Ok((*id).to_owned()),
        None => only(what, list, wanted, found),
    }
}

/// The only one that was found for `wanted`, or an error that lists what there is.
pub(crate) fn only(what: &str, list: &str, wanted: &str, mut found: Vec<&str>) -> Result<String> {
    found.sort_unstable();
    found.dedup();
    match found.as_slice() {
        [] => Err(Kind::NotFound.error(format!("no {what} {wanted:?}; `{list}` lists them"))),
        [id] => Ok((*id).to_owned()),
        several => {
            let listed = several[..several.len().min(LISTED)].join(", ");
            let more = match several.len().saturating_sub(LISTED) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            let text = format!("{what} {wanted:?} may be any of {listed}{more}");
            Err(Kind::Usage.error(text))
        }
    }
}

fn is_meant(id: &str, wanted: &str) -> bool {
    match wanted.split_once(LEFT_OUT) {
        Some((begin, end)) => {
            id.len() >= begin.len() + end.len() && id.starts_with(begin) && id.ends_with(end)
        }
        None => !wanted.is_empty() && (id.starts_with(wanted) || id.ends_with(wanted)),
    }
}

/// What a table shows of an id that masters made: `<uuid>-S0` to the last letters of the uuid
/// and what follows. Others as they are.
pub(crate) fn short(id: &str) -> &str {
    const UUID: usize = 36;
    let made = id.len() > UUID
        && id.is_ascii()
        && id.as_bytes()[UUID] == b'-'
        && id.bytes().take(UUID).filter(|it| *it == b'-').count() == 4;
    if made { &id[UUID - 4..] } else { id }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_enough_when_only_one_has_it() {
        let uuid = "15a92037-0808-4462-babb-122b5c06c8d2";
        let agents = [
            format!("{uuid}-S0"),
            format!("{uuid}-S10"),
            "run".into(),
            "run-2".into(),
        ];
        let find = |wanted: &str| choose("agent", "x", wanted, agents.iter().map(String::as_str));
        for (wanted, index) in [
            ("S0", 0),
            (short(&agents[0]), 0),
            (&agents[1], 1),
            ("15a9…S10", 1),
            ("run", 2),
            ("run-", 3),
        ] {
            assert_eq!(find(wanted).ok().as_ref(), Some(&agents[index]), "{wanted}");
        }
        for (wanted, kind, names) in [
            ("15a9", Kind::Usage, "S0, "),
            ("15a9…", Kind::Usage, "S10"),
            ("S1", Kind::NotFound, "`x` lists them"),
            ("", Kind::NotFound, "no agent"),
        ] {
            let error = find(wanted).unwrap_err();
            assert_eq!(Kind::of(&error), Some(kind), "{wanted}");
            assert!(error.to_string().contains(names), "{error}");
        }
    }

    #[test]
    fn only_ids_of_masters_are_shortened() {
        let id = "15a92037-0808-4462-babb-122b5c06c8d2-0001";
        assert_eq!(short(id), "c8d2-0001");
        for id in ["run-fa07dc59", "", "é", &id[..36], &"x".repeat(60)] {
            assert_eq!(short(id), id);
        }
    }
}
