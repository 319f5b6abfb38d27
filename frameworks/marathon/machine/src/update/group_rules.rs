//! Validation of group request bodies.

use super::{group_body::GroupBody, transaction::TreeTransaction};
use crate::{
    PathId,
    command::CommandRejection,
    definition::validation_errors::{ValidationErrors, reject_field},
    path::RESERVED_SEGMENTS,
};

/// Validates the `id` of a group body. This runs before all other validation.
///
/// # Errors
/// Fails if the last segment is reserved by the API.
pub(super) fn validate_id(id: Option<&str>) -> Result<(), CommandRejection> {
    if id.is_some_and(is_reserved) {
        reject_field(
            "/",
            "the last segment of the group id is reserved by the API",
        )
    } else {
        Ok(())
    }
}

fn is_reserved(id: &str) -> bool {
    let last = id.split('/').next_back();
    last.is_some_and(|it| it == ".." || RESERVED_SEGMENTS.contains(&it))
}

/// The position of a group in the tree and in the request body.
struct GroupLocation<'a> {
    /// The ID that the group will have.
    id: &'a PathId,
    /// The ID that Marathon validates against. It differs from `id` in one case: Marathon resolves
    /// the `id` in a `PUT` body a second time, against the group that it already names. That `id`
    /// must therefore be absolute.
    marathon_id: &'a PathId,
    /// The field path within the body.
    field_path: &'a str,
}

/// Validates a group body recursively.
///
/// # Errors
/// Returns all validation errors.
pub(super) fn validate(
    txn: &TreeTransaction,
    body: &GroupBody,
    id: &PathId,
    base: &PathId,
) -> Result<(), CommandRejection> {
    let mut errors = ValidationErrors::default();
    let validator = GroupValidator {
        txn,
        changes_apps: body.changes_apps(),
        has_content: body.version.is_none() && body.scale_by.is_none(),
    };
    let location = GroupLocation {
        id,
        marathon_id: &body.resolve_id(base),
        field_path: "",
    };
    validator.validate(body, &location, &mut errors);
    errors.into_result()
}

struct GroupValidator<'a, 'b> {
    txn: &'a TreeTransaction<'b>,
    changes_apps: bool,
    /// The body has new content (no `version` or `scaleBy`), so Marathon applies the default for an
    /// omitted `enforceRole`.
    has_content: bool,
}

impl GroupValidator<'_, '_> {
    fn validate(&self, body: &GroupBody, location: &GroupLocation, errors: &mut ValidationErrors) {
        let path = |field: &str| format!("{}/{field}", location.field_path);
        if body.id.as_deref().is_some_and(is_reserved) {
            errors.add(path("id"), "the last segment is reserved by the API");
        }
        let is_top_level = location.marathon_id.segments().count() == 1;
        if body.enforce_role == Some(true) && !is_top_level {
            let error = format!(
                "can only be set on top-level groups, and '{}' is not one",
                location.marathon_id
            );
            errors.add(path("enforceRole"), error);
        }
        let is_only_field = body.field_count() == 1;
        let exclusive_message = "cannot be combined with other fields";
        let version = body.version.is_none() || is_only_field;
        errors.ensure(version, &path("version"), exclusive_message);
        let scale_by = body.scale_by.is_none() || is_only_field;
        errors.ensure(scale_by, &path("scaleBy"), exclusive_message);
        let is_intended = self.txn.options.relaxed && body.enforce_role.is_some() && is_top_level;
        if body.id.is_some()
            && self.changes_apps
            && !self.txn.settings.lenient_roles
            && !is_intended
        {
            self.validate_enforce_role(body, location.marathon_id, &path("enforceRole"), errors);
        }
        for (index, app) in body.apps.iter().flatten().enumerate() {
            let app = PathId::resolve(app.id.as_deref().unwrap_or_default(), location.id);
            errors.ensure(
                app.parent().as_ref() == Some(location.marathon_id),
                &path(&format!("apps({index})/id")),
                &format!(
                    "'{app}' is not a direct child of '{}'",
                    location.marathon_id
                ),
            );
        }
        for (index, group) in body.groups.iter().flatten().enumerate() {
            let child_location = GroupLocation {
                id: &group.resolve_id(location.id),
                marathon_id: &group.resolve_id(location.marathon_id),
                field_path: &path(&format!("groups({index})")),
            };
            self.validate(group, &child_location, errors);
        }
    }

    /// Rejects a change to an existing group's `enforceRole` together with changes to its apps.
    /// Marathon treats an omitted value as `false`, which only top-level groups can have, so other
    /// groups must be sent without their `id`.
    fn validate_enforce_role(
        &self,
        body: &GroupBody,
        id: &PathId,
        path: &str,
        errors: &mut ValidationErrors,
    ) {
        let Some(group) = self.txn.tree.groups.get(id) else {
            return;
        };
        let is_top_level = id.segments().count() == 1;
        let default_enforce_role = is_top_level && self.txn.settings.new_groups_enforce_role;
        let requested = if self.has_content {
            Some(body.enforce_role.unwrap_or(default_enforce_role))
        } else {
            body.enforce_role
        };
        let error = match group.enforce_role.filter(|_| self.txn.options.relaxed) {
            Some(current) => {
                &format!("is {current} for the existing group; state it in the definition")
            }
            None => {
                "cannot be changed together with apps; to update an existing group, put its id in \
                 the request path and omit it from the body"
            }
        };
        errors.ensure(requested == group.enforce_role, path, error);
    }
}
