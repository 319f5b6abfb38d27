//! Whether an agent may keep its ID when it starts with other resources or attributes.

use crate::{machine::AgentOptions, state::AgentState};
use prost::Message as _;
use std::collections::BTreeSet;
use tepui_model::{
    Resources,
    agent::{AgentInfo, ReconfigurationPolicy},
    wire,
};
use tepui_protocol::link;

/// Relative difference up to which an auto-detected amount counts as unchanged.
const DETECTED_RESOURCE_TOLERANCE: f64 = 0.05;

pub(crate) fn registered_info(state: &AgentState) -> wire::AgentInfo {
    wire::AgentInfo::decode(state.identity.info_payload.clone()).unwrap_or_default()
}

pub(crate) fn has_rebooted(state: &AgentState, options: &AgentOptions) -> bool {
    !state.boot_id.is_empty() && state.boot_id != options.boot_id
}

/// Returns the checkpointed total with the changes since the last registration, if there are any. A
/// master that has forgotten the agent cannot apply them itself.
pub(crate) fn changed_total(
    state: &AgentState,
    options: &AgentOptions,
) -> Option<Vec<wire::Resource>> {
    let old = Resources::from_wire(&registered_info(state).resources).ok()?;
    let new = Resources::from_wire(&options.info.resources).ok()?;
    let mut total = Resources::from_wire(state.total.as_ref()?).ok()?;
    if old.is_empty() || old.is_equivalent(&new) || !total.try_sub(&old.difference(&new)) {
        return None;
    }
    total.add(&new.difference(&old));
    Some(total.to_wire())
}

/// Replaces each auto-detected amount with the registered one if they are within the tolerance.
/// Kernel and file system overhead varies slightly between starts. Under a policy, which would refuse the
/// change, the detected attributes stay as registered too.
pub(crate) fn keep_registered_detections(state: &AgentState, options: &mut AgentOptions) {
    let wire::AgentInfo {
        resources: registered,
        attributes,
        ..
    } = registered_info(state);
    if options.reconfiguration_policy.is_some() && !state.identity.agent_id.is_empty() {
        let is_detected =
            |attribute: &wire::Attribute| options.detected_attributes.contains(&attribute.name);
        options
            .info
            .attributes
            .retain(|attribute| !is_detected(attribute));
        options
            .info
            .attributes
            .extend(attributes.into_iter().filter(is_detected));
    }
    for resource in &mut options.info.resources {
        let previous = registered.iter().find(|it| it.name == resource.name);
        let previous = previous.and_then(|it| it.scalar);
        if let (Some(previous), Some(current)) = (previous, resource.scalar)
            && options.detected_resources.contains(&resource.name)
            && (previous.value - current.value).abs()
                <= previous.value * DETECTED_RESOURCE_TOLERANCE
        {
            resource.scalar = Some(previous);
        }
    }
}

/// Checks the resources and attributes of `options` against an agent's checkpoint records.
///
/// # Errors
/// Names what may not change, and the remedy.
pub fn check_reconfiguration(
    records: &[link::Record],
    mut options: AgentOptions,
) -> Result<(), String> {
    let mut state = AgentState::default();
    records.iter().for_each(|it| state.apply(it));
    if state.identity.agent_id.is_empty() {
        return Ok(());
    }
    keep_registered_detections(&state, &mut options);
    let mut registered = registered_info(&state);
    // These are known only once the agent listens.
    (options.info.hostname, options.info.port) = (registered.hostname.clone(), registered.port);
    crate::misread::reconcile(&mut registered, &mut options.info);
    validate(&state, &registered, &options)
}

/// Checks the configured `AgentInfo` against the registered one.
pub(crate) fn validate(
    state: &AgentState,
    registered: &wire::AgentInfo,
    options: &AgentOptions,
) -> Result<(), String> {
    let parse = |it: &wire::AgentInfo| AgentInfo::from_payload(it.encode_to_vec().into());
    let (old, new) = (parse(registered), parse(&options.info));
    let identity = parse(&wire::AgentInfo {
        resources: registered.resources.clone(),
        attributes: registered.attributes.clone(),
        ..options.info.clone()
    });
    if let Err(error) = old.check_reconfiguration(&identity, ReconfigurationPolicy::Additive) {
        return Err(format!(
            "{} changed from \"{}\" to \"{}\"; restore the previous configuration, or remove the \
             work directory to start as a new agent (its tasks are lost)",
            error.field, error.from, error.to
        ));
    }
    match options.reconfiguration_policy {
        None => check_reduction(state, options, &old.resources, &new.resources),
        Some(policy) => old.check_reconfiguration(&new, policy).map_err(|error| {
            format!(
                "{error}; restore the previous configuration, or omit --reconfiguration_policy to \
                 change the agent in place"
            )
        }),
    }
}

/// Checks that the agent keeps what is reserved or in use, as the master will.
fn check_reduction(
    state: &AgentState,
    options: &AgentOptions,
    old: &Resources,
    new: &Resources,
) -> Result<(), String> {
    let removed = old.difference(new);
    if removed.is_empty() {
        return Ok(());
    }
    let parse = |it: &[wire::Resource]| Resources::from_wire(it).unwrap_or_default();
    let total = state.total.as_deref().map_or_else(|| old.clone(), parse);
    let tasks = state.tasks.values().filter(|it| !it.is_terminal());
    let tasks = tasks.map(|it| &it.launched.resources);
    let executors = state.custom_executors().map(|it| &it.1.resources);
    let mut used = Resources::default();
    for resources in tasks
        .chain(executors)
        .filter(|_| !has_rebooted(state, options))
    {
        used.add(&parse(resources).unallocate());
    }
    let free = total.difference(&used.non_shared().non_revocable());
    let missing = removed.difference(&free);
    if missing.is_empty() {
        return Ok(());
    }
    let names: BTreeSet<&str> = missing.iter().map(|it| &*it.name).collect();
    Err(format!(
        "resources: cannot reduce {} that far, because tasks, reservations or volumes still need \
         {missing} of what would be removed; keep the previous amount until they are moved, for \
         example by `tepui agent drain --migrate`",
        Vec::from_iter(names).join(" and ")
    ))
}
