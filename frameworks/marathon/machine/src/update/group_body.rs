//! What is said of a group, and of what is in it.

use crate::{
    Json, PathId, Version,
    command::Refusal,
    definition::{
        Draft,
        json::{Fields, Read, flag, list, number, short_list, text},
        pipeline::unread,
        parse,
    },
};

/// What a group depends on: far more than anybody needs.
const DEPENDENCIES: usize = 1_000;

/// A group as somebody sent it.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupBody {
    pub id: Option<String>,
    pub apps: Option<Vec<Draft>>,
    pub groups: Option<Vec<GroupBody>>,
    pub dependencies: Option<Vec<String>>,
    pub scale_by: Option<f64>,
    pub version: Option<Version>,
    pub enforce_role: Option<bool>,
}

impl GroupBody {
    /// # Errors
    /// Every field that cannot be read.
    pub fn read(value: &Json) -> Result<GroupBody, Refusal> {
        group(value).map_err(unread)
    }

    /// Where it is, sent to this path.
    pub fn path(&self, base: &PathId) -> PathId {
        let id = self.id.as_deref();
        id.map_or_else(|| base.clone(), |it| PathId::resolve(it, base))
    }

    /// Whether apps are made, changed or removed by it.
    pub fn changes_apps(&self) -> bool {
        self.version.is_some()
            || self.scale_by.is_some()
            || self.apps.is_some()
            || self.groups.iter().flatten().any(GroupBody::changes_apps)
    }

    /// How many things are said.
    pub fn fields(&self) -> usize {
        let fields = [
            self.id.is_some(),
            self.apps.is_some(),
            self.groups.is_some(),
            self.dependencies.is_some(),
            self.scale_by.is_some(),
            self.version.is_some(),
            self.enforce_role.is_some(),
        ];
        fields.into_iter().filter(|it| *it).count()
    }
}

/// The one field that a `PATCH` has.
///
/// # Errors
/// It cannot be read.
pub(super) fn enforce_role(body: &Json) -> Result<Option<bool>, Refusal> {
    let mut it = Fields::of(body);
    let enforces = it.optional("enforceRole", flag);
    it.end(enforces).map_err(unread)
}

fn group(value: &Json) -> Read<GroupBody> {
    let mut it = Fields::of(value);
    let group = GroupBody {
        id: it.optional("id", parse::path),
        apps: it.optional("apps", list(parse::app)),
        groups: it.optional("groups", list(group)),
        dependencies: it.optional("dependencies", short_list(DEPENDENCIES, text)),
        scale_by: it.optional("scaleBy", number(0.0)),
        version: it.optional("version", parse::version),
        enforce_role: it.optional("enforceRole", flag),
    };
    it.end(group)
}
