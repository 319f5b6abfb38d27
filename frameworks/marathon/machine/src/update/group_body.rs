//! What is said of a group, and of what is in it.

use crate::{
    OrderedJson, PathId, Version,
    command::CommandRejection,
    definition::{
        AppDraft,
        json::{ObjectParser, ParseResult, boolean, bounded_list, list, number, string},
        parse,
        pipeline::parse_rejection,
    },
};

/// What a group depends on: far more than anybody needs.
const MAX_DEPENDENCIES: usize = 1_000;

/// A group as somebody sent it.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupBody {
    pub id: Option<String>,
    pub apps: Option<Vec<AppDraft>>,
    pub groups: Option<Vec<GroupBody>>,
    pub dependencies: Option<Vec<String>>,
    pub scale_by: Option<f64>,
    pub version: Option<Version>,
    pub enforce_role: Option<bool>,
}

impl GroupBody {
    /// # Errors
    /// Every field that cannot be read.
    pub fn parse(value: &OrderedJson) -> Result<GroupBody, CommandRejection> {
        parse_group(value).map_err(parse_rejection)
    }

    /// Where it is, sent to this path.
    pub fn resolve_id(&self, base: &PathId) -> PathId {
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
    pub fn field_count(&self) -> usize {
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
pub(super) fn parse_enforce_role(body: &OrderedJson) -> Result<Option<bool>, CommandRejection> {
    let mut fields = ObjectParser::new(body);
    let enforce_role = fields.optional("enforceRole", boolean);
    fields.finish(enforce_role).map_err(parse_rejection)
}

fn parse_group(value: &OrderedJson) -> ParseResult<GroupBody> {
    let mut fields = ObjectParser::new(value);
    let group = GroupBody {
        id: fields.optional("id", parse::parse_path),
        apps: fields.optional("apps", list(parse::app)),
        groups: fields.optional("groups", list(parse_group)),
        dependencies: fields.optional("dependencies", bounded_list(MAX_DEPENDENCIES, string)),
        scale_by: fields.optional("scaleBy", number(0.0)),
        version: fields.optional("version", parse::parse_version),
        enforce_role: fields.optional("enforceRole", boolean),
    };
    fields.finish(group)
}
