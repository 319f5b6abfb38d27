//! Handlers for `/v2/groups`: the group tree.

use super::{
    apps::{only_apps, require_group, with_location},
    embed::EmbedOptions,
    error::ErrorResponse,
    pod_status::pod_status_json,
    request::{HandlerResult, RequestContext, render_deployment},
    response::{self, LazySeq},
    serialize::AppRenderer,
};
use crate::{
    App, OrderedJson, PathId, State, Version,
    command::{CommandReply, RequestedChange},
    path,
    state::RootGroup,
};
use http::StatusCode;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Returns the current tree of groups and apps.
pub(super) fn current_tree(state: &State) -> RootGroup {
    RootGroup {
        groups: state.groups.clone(),
        apps: state.apps.clone(),
    }
}

/// Returns a group, or the subresource at the end of the path: `apps`, `versions` or
/// `versions/VERSION`.
pub(super) fn get(ctx: &RequestContext<'_>) -> HandlerResult {
    let segments: Vec<&str> = ctx.id.segments().collect();
    match segments.as_slice() {
        [group @ .., "apps"] => list_apps(ctx, &path_from_segments(group)),
        [group @ .., "versions"] => list_versions(ctx, &path_from_segments(group)),
        [group @ .., "versions", version] => get_version(ctx, &path_from_segments(group), version),
        _ => get_group(ctx),
    }
}

fn path_from_segments(segments: &[&str]) -> PathId {
    PathId::resolve(&segments.join("/"), &PathId::root())
}

fn get_group(ctx: &RequestContext<'_>) -> HandlerResult {
    require_group(ctx, &ctx.id)?;
    let state = &ctx.view.state;
    let renderer = AppRenderer::new(state, EmbedOptions::for_group(ctx), ctx.now);
    let tree = current_tree(state);
    let index = GroupIndex::new(&tree, state.version, GroupEmbed::from_query(ctx));
    let render = |app| MemberJson::new(ctx, app, |app| renderer.render(app));
    Ok(response::ok(&index.to_json(&ctx.id, &render)).into())
}

/// A member of a group: an app in the form `A`, or the status of a pod.
#[derive(Serialize)]
#[serde(untagged)]
enum MemberJson<A> {
    App(A),
    Pod(Value),
}

impl<A> MemberJson<A> {
    fn new<'a>(ctx: &RequestContext<'_>, app: &'a App, render: impl Fn(&'a App) -> A) -> Self {
        if app.is_pod() {
            MemberJson::Pod(pod_status_json(&ctx.view.state, app, ctx.now))
        } else {
            MemberJson::App(render(app))
        }
    }
}

/// Lists all apps in a group and its subgroups. An unknown group yields an empty list.
fn list_apps(ctx: &RequestContext<'_>, group: &PathId) -> HandlerResult {
    let state = &ctx.view.state;
    let renderer = AppRenderer::new(state, EmbedOptions::for_group(ctx), ctx.now);
    let tree = current_tree(state);
    let apps = || only_apps(tree.apps_within(group)).map(|it| renderer.render(it));
    Ok(response::ok(&LazySeq(apps)).into())
}

/// Lists the root group versions in which this group existed.
fn list_versions(ctx: &RequestContext<'_>, group: &PathId) -> HandlerResult {
    require_group(ctx, group)?;
    let mut existed = true;
    let versions = ctx.view.state.history.changes.iter().rev();
    let versions = versions.filter_map(|(version, changes)| {
        let exists = existed;
        if let Some(change) = changes.groups.get(group).filter(|_| !group.is_root()) {
            existed = change.from.is_some();
        }
        exists.then_some(version)
    });
    Ok(response::ok(&versions.collect::<Vec<_>>()).into())
}

/// Returns a group at a given version.
fn get_version(ctx: &RequestContext<'_>, group: &PathId, version: &str) -> HandlerResult {
    let version = version.parse::<Version>();
    let version = version.map_err(|error| ErrorResponse::unprocessable(error.to_string()))?;
    let not_found = || {
        ErrorResponse::not_found(format!(
            "Group '{group}' does not exist in version {version}"
        ))
    };
    let tree = ctx
        .view
        .state
        .root_group_at(version)
        .ok_or_else(not_found)?;
    if !group.is_root() && !tree.groups.contains_key(group) {
        return Err(not_found());
    }
    let index = GroupIndex::new(&tree, version, GroupEmbed::from_query(ctx));
    let render = |app| MemberJson::new(ctx, app, |app| app);
    Ok(response::ok(&index.to_json(group, &render)).into())
}

/// The children of a group that `embed` selects.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupEmbed {
    apps: bool,
    pods: bool,
    groups: bool,
}

impl GroupEmbed {
    /// Apps, pods and subgroups.
    pub(super) const ALL: GroupEmbed = GroupEmbed {
        apps: true,
        pods: true,
        groups: true,
    };

    /// Parses the `embed` parameter. Without it, everything is included.
    fn from_query(ctx: &RequestContext<'_>) -> GroupEmbed {
        let has = |value| ctx.query_values("embed").any(|it| it == value);
        match ctx.query_value("embed") {
            None => GroupEmbed::ALL,
            Some(_) => GroupEmbed {
                apps: has("group.apps"),
                pods: has("group.pods"),
                groups: has("group.groups"),
            },
        }
    }
}

/// Groups and apps indexed by parent group.
pub(super) struct GroupIndex<'a> {
    tree: &'a RootGroup,
    version: Version,
    groups: BTreeMap<PathId, Vec<&'a PathId>>,
    apps: BTreeMap<PathId, Vec<&'a App>>,
}

/// A group with its apps, pods and subgroups.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct GroupJson<'a, A> {
    id: PathId,
    apps: Vec<A>,
    pods: Vec<A>,
    groups: Vec<GroupJson<'a, A>>,
    dependencies: Vec<&'a PathId>,
    version: Version,
    #[serde(skip_serializing_if = "Option::is_none")]
    enforce_role: Option<bool>,
}

impl<'a> GroupIndex<'a> {
    /// Indexes a tree. `version` is the version of the tree and therefore of every group in it.
    pub(super) fn new(tree: &'a RootGroup, version: Version, embed: GroupEmbed) -> GroupIndex<'a> {
        let mut index = GroupIndex {
            tree,
            version,
            groups: BTreeMap::new(),
            apps: BTreeMap::new(),
        };
        for id in tree.groups.keys().filter(|_| embed.groups) {
            if let Some(parent) = id.parent() {
                index.groups.entry(parent).or_default().push(id);
            }
        }
        let is_embedded = |app: &App| if app.is_pod() { embed.pods } else { embed.apps };
        for (id, app) in tree.apps.iter().filter(|(_, it)| is_embedded(it)) {
            if let Some(parent) = id.parent() {
                index.apps.entry(parent).or_default().push(app);
            }
        }
        index
    }

    /// Builds the JSON form of a group, recursively. `render_app` also renders the pods.
    pub(super) fn to_json<A>(
        &self,
        id: &PathId,
        render_app: &dyn Fn(&'a App) -> A,
    ) -> GroupJson<'a, A> {
        let group = self.tree.groups.get(id);
        let members = self.apps.get(id).into_iter().flatten();
        let (pods, apps): (Vec<&App>, Vec<&App>) = members.copied().partition(|it| it.is_pod());
        let groups = self.groups.get(id).into_iter().flatten();
        let dependencies = group.into_iter().flat_map(|it| &it.dependencies);
        GroupJson {
            id: id.clone(),
            apps: apps.into_iter().map(render_app).collect(),
            pods: pods.into_iter().map(render_app).collect(),
            groups: groups.map(|it| self.to_json(it, render_app)).collect(),
            dependencies: dependencies.collect(),
            version: self.version,
            enforce_role: group.and_then(|it| it.enforce_role),
        }
    }
}

/// Validates the request path as a group ID. This runs before the body is parsed.
///
/// # Errors
/// 422 if the path is not a valid group ID.
fn validate_path(ctx: &RequestContext<'_>) -> Result<(), ErrorResponse> {
    if path::is_valid_group_id(&ctx.id) {
        Ok(())
    } else {
        Err(ErrorResponse::invalid_field(
            "/",
            format!("'{}' is not a valid group id", ctx.id),
        ))
    }
}

pub(super) fn create(ctx: &RequestContext<'_>) -> HandlerResult {
    validate_path(ctx)?;
    let body = ctx.parse_body()?;
    let path = resolve_body_id(&ctx.id, &body);
    let base = ctx.location(&PathId::root());
    ctx.submit(
        RequestedChange::CreateGroup(ctx.id.clone(), body),
        move |reply| match reply {
            CommandReply::DeploymentStarted { id, version, .. } => {
                let response = response::deployment_result(StatusCode::CREATED, id, version);
                with_location(response, &base, &path)
            }
            reply => render_deployment(reply),
        },
    )
}

/// Resolves the body's `id` against the request path `base`. Returns `base` if the body has no ID.
fn resolve_body_id(base: &PathId, body: &OrderedJson) -> PathId {
    let id = body.get("id").and_then(OrderedJson::as_str);
    id.map_or_else(|| base.clone(), |id| PathId::resolve(id, base))
}

pub(super) fn update(ctx: &RequestContext<'_>) -> HandlerResult {
    validate_path(ctx)?;
    ctx.submit(
        RequestedChange::UpdateGroup(ctx.id.clone(), ctx.parse_body()?),
        render_deployment,
    )
}

pub(super) fn patch(ctx: &RequestContext<'_>) -> HandlerResult {
    let body: OrderedJson = ctx.parse_body()?;
    let enforce_role = body.get("enforceRole");
    let is_well_formed = matches!(
        enforce_role,
        None | Some(OrderedJson::Null | OrderedJson::Bool(_))
    );
    // A PATCH of any but a top-level group is rejected whether or not the group exists.
    if is_well_formed && ctx.id.segments().count() == 1 {
        require_group(ctx, &ctx.id)?;
    }
    ctx.submit(RequestedChange::PatchGroup(ctx.id.clone(), body), |_| {
        response::empty(StatusCode::OK)
    })
}

pub(super) fn delete(ctx: &RequestContext<'_>) -> HandlerResult {
    ctx.submit(
        RequestedChange::DeleteGroup(ctx.id.clone()),
        render_deployment,
    )
}
