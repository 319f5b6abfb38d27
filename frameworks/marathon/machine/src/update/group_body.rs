//! Parses the request body for a group and its contents.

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

/// Maximum number of dependencies of a group, far above any real use.
const MAX_DEPENDENCIES: usize = 1_000;

/// A group as submitted by a client.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupBody {
    pub id: Option<String>,
    pub apps: Option<Vec<AppDraft>>,
    pub groups: Option<Vec<GroupBody>>,
    pub dependencies: Option<Vec<String>>,
    pub scale_by: Option<f64>,
    pub version: Option<Version>,
    pub enforce_role: Option<bool>,
}

impl GroupBody {
    /// Parses a group body.
    ///
    /// # Errors
    /// Returns every field that cannot be parsed.
    pub fn parse(value: &OrderedJson) -> Result<GroupBody, CommandRejection> {
        parse_group(value).map_err(parse_rejection)
    }

    /// Returns the group's absolute ID when the body is sent to the path `base`.
    pub fn resolve_id(&self, base: &PathId) -> PathId {
        let id = self.id.as_deref();
        id.map_or_else(|| base.clone(), |it| PathId::resolve(it, base))
    }

    /// Returns whether the body creates, changes or removes apps.
    pub fn changes_apps(&self) -> bool {
        self.version.is_some()
            || self.scale_by.is_some()
            || self.apps.is_some()
            || self.groups.iter().flatten().any(GroupBody::changes_apps)
    }

    /// Returns the number of fields that are set.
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

/// Parses `enforceRole`, the only field of a `PATCH`.
///
/// # Errors
/// Fails if it is not a boolean.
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
