//! The fields of definitions and their types.
//!
//! The tables list everything that the schedulers read or return. Tests compare them with the
//! schedulers' parsers and with recorded responses of Marathon and Chronos.

mod job;
mod pod;
mod service;

pub(crate) use job::JOB;
pub(crate) use service::SERVICE_OR_GROUP;

use crate::node::Node;

/// The name and type of a field.
pub(crate) type Field = (&'static str, Type);

/// How a value is read.
pub(crate) enum Type {
    /// A string.
    Text,
    /// A string that a shell runs.
    Command,
    /// The required value of a name and value pair. If it is empty, it is the empty string.
    PairValue,
    /// The name of a time zone.
    Zone,
    /// Exactly this word, in any case.
    Word(&'static str),
    Boolean,
    Integer,
    Number,
    /// A number of megabytes, or a size with a unit.
    Megabytes,
    List(&'static Type),
    /// A map whose keys the author chooses.
    Map(&'static Type),
    Object(&'static [Field]),
    /// A value with several forms. The function selects one.
    Choice(fn(&Node) -> &'static Type),
    /// Runtime status in an exported definition. It is dropped.
    Status,
    /// A field of Marathon that has no effect. It is dropped, with a warning unless it is empty.
    Unsupported,
}

const TEXTS: Type = Type::List(&Type::Text);

const CONSTRAINTS: Type = Type::List(&TEXTS);

const KEY_VALUE_PAIRS: Type = Type::List(&Type::Object(&[
    ("key", Type::Text),
    ("value", Type::PairValue),
]));

#[cfg(test)]
mod tests {
    use std::path::Path;

    /// Returns the field names in calls such as `fields.optional("cmd", ...)` in a file, or in all
    /// files of a directory.
    fn parsed_names(path: &Path) -> Vec<String> {
        if let Ok(entries) = path.read_dir() {
            return entries
                .flat_map(|it| parsed_names(&it.unwrap().path()))
                .collect();
        }
        let source = std::fs::read_to_string(path).unwrap();
        let source: String = source.split_whitespace().collect();
        let calls = source.split("fields.").skip(1);
        let names = calls.filter_map(|call| {
            let arguments = call.trim_start_matches(|it: char| it.is_alphabetic() || it == '_');
            Some(arguments.strip_prefix("(\"")?.split_once('"')?.0.to_owned())
        });
        names.collect()
    }

    #[test]
    fn tables_have_every_field_that_the_schedulers_parse() {
        let frameworks = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../frameworks");
        let service = concat!(include_str!("service.rs"), include_str!("pod.rs"));
        let job = include_str!("job.rs");
        for (parser, table) in [
            ("marathon/machine/src/definition/parse", service),
            ("marathon/machine/src/update/group_body.rs", service),
            ("chronos/machine/src/job/parse", job),
        ] {
            let names = parsed_names(&frameworks.join(parser));
            assert!(names.len() > 5, "{parser}: {names:?}");
            for name in names
                .iter()
                .filter(|it| !["key", "value"].contains(&it.as_str()))
            {
                assert!(
                    table.contains(&format!("{name:?},")),
                    "{parser} reads {name}"
                );
            }
        }
    }
}
