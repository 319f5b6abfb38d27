//! Changes of single apps.

use super::{transaction::Edit, group_roles};
use crate::{
    App, InstanceId, Json, PathId, Settings, Version,
    command::{Problem, Refusal},
    definition::{
        Draft, pipeline,
        validation_errors::{MOST_TOLD, refuse},
        roles::Roles,
    },
    instance::Condition,
};

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

/// So often an app may be in one list of changes: each time all of it is made anew, however little is said.
const TIMES: usize = 10;

pub(super) fn create(edit: &mut Edit, body: &Json) -> Result<(), Refusal> {
    let draft = pipeline::whole(body)?;
    let root = PathId::root();
    let id = PathId::resolve(draft.id.as_deref().unwrap_or_default(), &root);
    let roles = group_roles::roles(edit, &id);
    let app = pipeline::finished(draft, &root, edit.settings, &roles)?;
    edit.begin(id.parent());
    if edit.tree.apps.contains_key(&id) {
        let error = format!("An app with id [{id}] already exists.");
        return Err(Refusal::Taken(error));
    }
    edit.answer = Some(Arc::new(App {
        version: edit.version,
        ..app.clone()
    }));
    edit.created = true;
    edit.put_app(app);
    Ok(())
}

/// What is said of an app that may be there.
enum Said {
    /// All of it.
    Whole(Draft),
    /// What is to be different.
    Part(Draft),
    /// It is to be again as it was.
    Back(Version),
}

impl Said {
    /// # Errors
    /// A version together with something else: that is no way back, and changes nothing either.
    fn part(body: &Json, settings: &Settings) -> Result<Said, Refusal> {
        let part = pipeline::part(body, settings)?;
        let Some(version) = part.version else {
            return Ok(Said::Part(part));
        };
        let only = Draft {
            id: part.id.clone(),
            version: part.version,
            ..Draft::default()
        };
        match part == only {
            true => Ok(Said::Back(version)),
            false => refuse(
                "/",
                "a version to go back to goes together with nothing but the id",
            ),
        }
    }
}

/// Changes the app that a request names. What is not said of it stays as it is if the change is `partial`;
/// it is made if it is not there and `create` allows that.
pub(super) fn update(
    edit: &mut Edit,
    id: &PathId,
    body: &Json,
    partial: bool,
    create: bool,
) -> Result<(), Refusal> {
    let roles = group_roles::roles(edit, id);
    edit.created = !edit.tree.apps.contains_key(id);
    let said = match partial && !edit.created {
        true => Said::part(body, edit.settings)?,
        false => Said::Whole(pipeline::named(body, id)?),
    };
    if let Said::Back(version) = said {
        edit.begin(id.parent());
        let app = former(edit, id, version)?;
        edit.put_app(app);
        return Ok(());
    }
    let app = made(edit, id, said, &roles)?;
    edit.begin(id.parent());
    if edit.created && !create {
        return Err(absent(id));
    }
    pipeline::second(&app, &roles)?;
    edit.put_app(app);
    Ok(())
}

/// Changes several apps at once, in the same way.
pub(super) fn update_all(
    edit: &mut Edit,
    apps: &[Json],
    partial: bool,
    create: bool,
) -> Result<(), Refusal> {
    let read = match partial {
        true => pipeline::some,
        false => pipeline::whole,
    };
    let listed = apps.iter().enumerate();
    let problems = listed.filter_map(|(index, body)| match read(body) {
        Err(Refusal::Unread(problems)) => Some(within(index, problems)),
        _ => None,
    });
    let problems: Vec<Problem> = problems.flatten().take(MOST_TOLD).collect();
    if !problems.is_empty() {
        return Err(Refusal::Unread(problems));
    }
    let mut changes = Vec::with_capacity(apps.len());
    let mut named: HashMap<PathId, usize> = HashMap::new();
    for body in apps {
        let Some(id) = body.get("id").and_then(Json::as_str) else {
            let error = "each app of a list needs an id, such as {\"id\": \"/shop/web\"}";
            return Err(Refusal::Unclear(error.into()));
        };
        let said = match partial {
            true => Said::part(body, edit.settings)?,
            false => Said::Whole(pipeline::whole(body)?),
        };
        let id = PathId::resolve(id, &PathId::root());
        let times = named.entry(id.clone()).or_default();
        *times += 1;
        if *times > TIMES {
            let error = format!("'{id}' is in the list more than {TIMES} times");
            return Err(Refusal::Unclear(error));
        }
        changes.push((id, said));
    }
    edit.begin(None);
    for (id, said) in changes {
        if !create && !edit.tree.apps.contains_key(&id) {
            return Err(absent(&id));
        }
        let roles = group_roles::roles(edit, &id);
        let app = made(edit, &id, said, &roles)?;
        pipeline::second(&app, &roles)?;
        edit.put_app(app);
    }
    Ok(())
}

/// What comes of what was said, and of what is there.
fn made(edit: &Edit, id: &PathId, said: Said, roles: &Roles) -> Result<App, Refusal> {
    let settings = edit.settings;
    match (said, edit.tree.apps.get(id)) {
        (Said::Whole(draft), _) => pipeline::replaced(draft, settings, roles),
        (Said::Part(part), Some(app)) => pipeline::changed(app, part, settings, roles),
        (Said::Part(part), None) => {
            // An app that is made by a list of changes has no port but those that it names.
            let silent = Draft {
                id: Some(id.to_string()),
                port_definitions: Some(Vec::new()),
                ..Draft::default()
            };
            pipeline::built(part.over(silent), &PathId::root(), settings, roles)
        }
        (Said::Back(version), _) => former(edit, id, version),
    }
}

/// An app as it was.
fn former(edit: &Edit, id: &PathId, version: Version) -> Result<App, Refusal> {
    let known = edit.state.history.apps.get(id);
    let former = known.and_then(|it| it.get(&version));
    let absent = || Refusal::Absent(format!("App '{id}' does not exist in version {version}"));
    former.map(|it| App::clone(it)).ok_or_else(absent)
}

/// Problems of a list's element have its place in front.
fn within(index: usize, problems: Vec<Problem>) -> impl Iterator<Item = Problem> {
    problems.into_iter().map(move |it| Problem {
        path: format!("({index}){}", it.path),
        ..it
    })
}

fn absent(id: &PathId) -> Refusal {
    Refusal::Absent(format!("App '{id}' does not exist"))
}

pub(super) fn delete(edit: &mut Edit, id: &PathId) -> Result<(), Refusal> {
    edit.begin(id.parent());
    if !edit.tree.apps.contains_key(id) {
        return Err(absent(id));
    }
    edit.remove_app(id);
    Ok(())
}

pub(super) fn restart(edit: &mut Edit, id: &PathId) -> Result<(), Refusal> {
    edit.begin(id.parent());
    let app = edit.tree.apps.get(id).ok_or_else(|| absent(id))?;
    let app = App::clone(app);
    edit.restarted.insert(id.clone());
    edit.put_app(app);
    Ok(())
}

/// So many fewer as are named. Those that end already, or were replaced, do not count.
pub(super) fn shrink(edit: &mut Edit, instances: &[InstanceId]) -> Result<(), Refusal> {
    edit.begin(None);
    let mut fewer: BTreeMap<&PathId, u32> = BTreeMap::new();
    for id in instances {
        let known = edit.state.instances.get(&id.app);
        let gone = known.and_then(|it| it.get(&id.uuid)).is_some_and(|it| {
            matches!(
                it.condition,
                Condition::Killing | Condition::UnreachableInactive
            )
        });
        *fewer.entry(&id.app).or_default() += u32::from(!gone);
    }
    for (id, count) in fewer {
        let mut app = App::clone(edit.tree.apps.get(id).ok_or_else(|| absent(id))?);
        if app.daemon {
            // Each agent has one: none would be one fewer on all of them.
            continue;
        }
        app.instances = app.instances.saturating_sub(count);
        edit.put_app(app);
    }
    Ok(())
}
