//! Finds whatever a text names: agents, tasks, frameworks and roles.

use super::{
    fields::state_of,
    page::key,
    query::contains,
    rows::{AgentRow, FrameworkRow, RoleRow, TaskRow},
    tables::{Listed, Tables},
};
use crate::{render::json::Writer, view::authorization::Sight};

/// Things that are named at most.
const MOST: usize = 20;

/// How well a name fits; the better the smaller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Same,
    Begins,
    Ends,
    Contains,
}

fn fit(name: &str, text: &str) -> Option<Fit> {
    let (bytes, wanted) = (name.as_bytes(), text.as_bytes());
    let begins = || Some(bytes.get(..wanted.len())?.eq_ignore_ascii_case(wanted));
    let rest = bytes.len().checked_sub(wanted.len());
    let ends = || Some(bytes.get(rest?..)?.eq_ignore_ascii_case(wanted));
    match contains(name, text) {
        false => None,
        true if rest == Some(0) => Some(Fit::Same),
        true if begins() == Some(true) => Some(Fit::Begins),
        // As ids of agents are told apart.
        true if ends() == Some(true) => Some(Fit::Ends),
        true => Some(Fit::Contains),
    }
}

/// Something that was found.
struct Found<'a> {
    fit: Fit,
    about: &'static str,
    key: String,
    id: &'a str,
    name: &'a str,
    detail: String,
}

/// The best of one list.
fn look<'a, R: Listed>(
    tables: &'a Tables,
    sight: &Sight,
    about: &'static str,
    text: &str,
    names: fn(&R) -> [&str; 2],
    detail: fn(&Tables, &R) -> String,
) -> Vec<Found<'a>> {
    let all = R::all(tables).filter_map(|row| {
        let fits = names(row).map(|it| fit(it, text));
        Some((fits.into_iter().flatten().min()?, row))
    });
    let mut all: Vec<_> = all.filter(|(_, row)| row.is_seen(tables, sight)).collect();
    let order = |(one, _): &(Fit, &R), (other, _): &(Fit, &R)| one.cmp(other);
    if all.len() > MOST {
        all.select_nth_unstable_by(MOST, order);
        all.truncate(MOST);
    }
    let found = all.into_iter().map(|(fit, row)| {
        let [id, name] = names(row);
        Found {
            fit,
            about,
            key: key(row),
            id,
            name,
            detail: detail(tables, row),
        }
    });
    found.collect()
}

/// What `text` names, as JSON.
pub(crate) fn search(tables: &Tables, sight: &Sight, text: &str) -> String {
    let text = text.trim();
    let mut found = Vec::new();
    if !text.is_empty() {
        found.extend(look::<AgentRow>(
            tables,
            sight,
            "agents",
            text,
            |it| [&it.facts.row.agent_id, &it.facts.host],
            |_, it| format!("{}, {} tasks", it.state(), it.tasks),
        ));
        found.extend(look::<FrameworkRow>(
            tables,
            sight,
            "frameworks",
            text,
            |it| [&it.facts.row.framework_id, &it.facts.name],
            |_, it| it.state().to_owned(),
        ));
        found.extend(look::<TaskRow>(
            tables,
            sight,
            "tasks",
            text,
            |it| [it.row.task_id.as_str(), it.row.name()],
            |tables, it| {
                let host = tables.host_of(it).unwrap_or("an agent that is gone");
                format!("{} on {host}", state_of(it))
            },
        ));
        found.extend(look::<RoleRow>(
            tables,
            sight,
            "roles",
            text,
            |it| [&it.name, ""],
            |_, it| format!("{} frameworks", it.frameworks),
        ));
    }
    // Of equal ones there are the fewest agents, then frameworks: the order from above.
    found.sort_by_key(|it| it.fit);
    let mut writer = Writer::new();
    writer.object(|it| {
        it.array_field("found", |it| {
            for found in found.iter().take(MOST) {
                it.object(|it| {
                    it.string_field("about", found.about);
                    it.string_field("key", &found.key);
                    it.string_field("id", found.id);
                    if !found.name.is_empty() {
                        it.string_field("name", found.name);
                    }
                    it.string_field("detail", &found.detail);
                });
            }
        });
    });
    writer.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn better_names_come_first() {
        for (name, expected) in [
            ("Web", Some(Fit::Same)),
            ("web.1", Some(Fit::Begins)),
            ("my-web", Some(Fit::Ends)),
            ("a-web-b", Some(Fit::Contains)),
            ("db", None),
            ("", None),
        ] {
            assert_eq!(fit(name, "web"), expected, "{name}");
        }
    }
}
