//! Whether what is said of a group goes together.

use super::{transaction::Edit, group_body::GroupBody};
use crate::{
    PathId,
    command::Refusal,
    definition::validation_errors::{Problems, refuse},
    path::RESERVED,
};

/// Looks at the id of the group that a body is about, before anything else.
///
/// # Errors
/// It means something to the API.
pub(super) fn check_id(id: Option<&str>) -> Result<(), Refusal> {
    match id.is_some_and(is_reserved) {
        true => refuse("/", "the last segment of its id means something to the API"),
        false => Ok(()),
    }
}

fn is_reserved(id: &str) -> bool {
    let last = id.split('/').next_back();
    last.is_some_and(|it| it == ".." || RESERVED.contains(&it))
}

/// Where a group is.
struct Place<'a> {
    /// Where it will be.
    at: &'a PathId,
    /// Where Marathon looks for it, which is the same but for one case: the id in the body of a `PUT` is
    /// taken to be relative to the group that it names already. So it must be absolute.
    told: &'a PathId,
    /// In the body.
    path: &'a str,
}

/// Looks at a group's body and everything below it.
///
/// # Errors
/// Everything that does not go together.
pub(super) fn check(
    edit: &Edit,
    body: &GroupBody,
    at: &PathId,
    base: &PathId,
) -> Result<(), Refusal> {
    let mut problems = Problems::default();
    let rules = Rules {
        edit,
        changes_apps: body.changes_apps(),
        has_content: body.version.is_none() && body.scale_by.is_none(),
    };
    let place = Place {
        at,
        told: &body.path(base),
        path: "",
    };
    rules.check(body, &place, &mut problems);
    problems.end()
}

struct Rules<'a, 'b> {
    edit: &'a Edit<'b>,
    changes_apps: bool,
    /// New content is sent, and Marathon fills in what is not said of roles.
    has_content: bool,
}

impl Rules<'_, '_> {
    fn check(&self, body: &GroupBody, place: &Place, to: &mut Problems) {
        let path = |field: &str| format!("{}/{field}", place.path);
        if body.id.as_deref().is_some_and(is_reserved) {
            to.add(path("id"), "its last segment means something to the API");
        }
        let is_top = place.told.segments().count() == 1;
        if body.enforce_role == Some(true) && !is_top {
            let error = format!(
                "only groups of the top level can have it, not '{}'",
                place.told
            );
            to.add(path("enforceRole"), error);
        }
        let is_alone = body.fields() == 1;
        let alone = "goes together with nothing else";
        let version = body.version.is_none() || is_alone;
        to.expect(version, &path("version"), alone);
        let scale_by = body.scale_by.is_none() || is_alone;
        to.expect(scale_by, &path("scaleBy"), alone);
        if body.id.is_some() && self.changes_apps && !self.edit.settings.lenient_roles {
            self.check_role(body, place.told, &path("enforceRole"), to);
        }
        for (index, app) in body.apps.iter().flatten().enumerate() {
            let app = PathId::resolve(app.id.as_deref().unwrap_or_default(), place.at);
            to.expect(
                app.parent().as_ref() == Some(place.told),
                &path(&format!("apps({index})/id")),
                &format!("'{app}' is not in '{}'", place.told),
            );
        }
        for (index, group) in body.groups.iter().flatten().enumerate() {
            let below = Place {
                at: &group.path(place.at),
                told: &group.path(place.told),
                path: &path(&format!("groups({index})")),
            };
            self.check(group, &below, to);
        }
    }

    /// A group that is there keeps what it says of roles while its apps change. Marathon takes silence
    /// for `false`, which no group but those of the top level can have: others are sent without their id.
    fn check_role(&self, body: &GroupBody, id: &PathId, path: &str, to: &mut Problems) {
        let Some(group) = self.edit.tree.groups.get(id) else {
            return;
        };
        let is_top = id.segments().count() == 1;
        let silent = is_top && self.edit.settings.new_groups_enforce_role;
        let says = match self.has_content {
            true => Some(body.enforce_role.unwrap_or(silent)),
            false => body.enforce_role,
        };
        to.expect(
            says == group.enforce_role,
            path,
            "cannot change together with apps; name a group that is there already in the request's \
             path, and leave out its id",
        );
    }
}
