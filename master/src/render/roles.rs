//! Renders roles for `/roles`, `/weights`, `/quota` and the corresponding v1 calls.

use super::resources;
use std::collections::BTreeMap;
use tepui_master_machine::model::{FrameworkId, Quantities, Role, Scalar, wire};
use tepui_master_query::{
    json::JsonWriter,
    view::{authorization::AuthorizedView, totals},
};
use tepui_service::proto::json;

/// Converts a stored weight from millionths to a float. An unset weight is 1.
fn weight_from_millionths(millionths: Option<u64>) -> f64 {
    millionths.map_or(1.0, |millionths| millionths as f64 / 1e6)
}

fn to_quantities(amounts: &BTreeMap<String, wire::value::Scalar>) -> Quantities {
    let mut quantities = Quantities::new();
    for (name, amount) in amounts {
        // Amounts were validated before they were written to the log.
        quantities.insert(
            name,
            Scalar::from_f64(name, amount.value).unwrap_or_default(),
        );
    }
    quantities
}

/// Returns the usage of each role that the client may view, listing only the frameworks that it may
/// view.
fn visible_roles(visible: &AuthorizedView) -> impl Iterator<Item = (Role, totals::RoleTotals)> {
    let state = visible.unfiltered().state();
    let roles = totals::role_totals(visible.unfiltered()).into_iter();
    let roles = roles.filter(|(role, _)| visible.approver.can_view_role(role.as_str()));
    roles.map(|(role, mut usage)| {
        let is_visible = |id: &FrameworkId| {
            state
                .framework(id)
                .is_none_or(|row| visible.is_framework_visible(row))
        };
        usage.frameworks.retain(is_visible);
        (role, usage)
    })
}

/// Renders `/roles`.
pub(crate) fn render_roles(visible: &AuthorizedView) -> String {
    let state = visible.unfiltered().state();
    let mut writer = JsonWriter::new();
    writer.object(|it| {
        it.array_field("roles", |it| {
            for (role, usage) in visible_roles(visible) {
                let quota = state.quota(role.as_str());
                it.object(|it| {
                    it.string_field("name", role.as_str());
                    it.double_field(
                        "weight",
                        weight_from_millionths(state.weight(role.as_str())),
                    );
                    it.object_field("quota", |it| {
                        it.string_field("role", role.as_str());
                        let guarantee = quota.map(|it| to_quantities(&it.guarantees));
                        let limit = quota.map(|it| to_quantities(&it.limits));
                        resources::write_quantities(
                            it.key("guarantee"),
                            &guarantee.unwrap_or_default(),
                        );
                        resources::write_quantities(it.key("limit"), &limit.unwrap_or_default());
                        resources::write_quantities(it.key("consumed"), &usage.consumed());
                    });
                    resources::write_quantities(it.key("resources"), &usage.in_use());
                    resources::write_quantities(it.key("allocated"), &usage.allocated);
                    resources::write_quantities(it.key("offered"), &usage.offered);
                    resources::write_quantities(it.key("reserved"), &usage.reserved);
                    it.array_field("frameworks", |it| {
                        for framework in &usage.frameworks {
                            it.string(framework.as_str());
                        }
                    });
                });
            }
        });
    });
    writer.finish()
}

fn visible_weights(visible: &AuthorizedView) -> impl Iterator<Item = (&str, u64)> {
    let all = visible.unfiltered().state().weights();
    all.filter(|(role, _)| visible.approver.can_view_role(role))
}

/// Renders `/weights`.
pub(crate) fn render_weights(visible: &AuthorizedView) -> String {
    let mut writer = JsonWriter::new();
    writer.array(|out| {
        for (role, millionths) in visible_weights(visible) {
            out.object(|out| {
                out.string_field("role", role);
                out.double_field("weight", weight_from_millionths(Some(millionths)));
            });
        }
    });
    writer.finish()
}

/// Builds the GET_WEIGHTS response. Returns `None` if no weights are set, because Mesos omits the
/// message in that case.
pub(crate) fn get_weights(visible: &AuthorizedView) -> Option<wire::master::response::GetWeights> {
    let weight_infos: Vec<wire::WeightInfo> = visible_weights(visible)
        .map(|(role, millionths)| wire::WeightInfo {
            role: Some(role.to_owned()),
            weight: weight_from_millionths(Some(millionths)),
        })
        .collect();
    (!weight_infos.is_empty()).then_some(wire::master::response::GetWeights { weight_infos })
}

/// Builds the GET_ROLES response. As in Mesos, it reports only cpus, mem, disk and gpus.
pub(crate) fn get_roles(visible: &AuthorizedView) -> wire::master::response::GetRoles {
    let state = visible.unfiltered().state();
    let roles = visible_roles(visible).map(|(role, usage)| {
        let in_use = usage.in_use();
        let resource_names = ["cpus", "disk", "gpus", "mem"];
        let resources = resource_names
            .iter()
            .filter(|name| !in_use.get(name).is_zero());
        wire::Role {
            name: role.as_str().to_owned(),
            weight: weight_from_millionths(state.weight(role.as_str())),
            frameworks: usage.frameworks.iter().map(|it| it.to_wire()).collect(),
            resources: resources
                .map(|name| wire::Resource {
                    name: (*name).to_owned(),
                    r#type: wire::value::Type::Scalar as i32,
                    scalar: Some(in_use.get(name).to_wire()),
                    ..Default::default()
                })
                .collect(),
        }
    });
    wire::master::response::GetRoles {
        roles: roles.collect(),
    }
}

/// Returns the quotas in both the deprecated format (`infos`) and the current one (`configs`).
#[expect(deprecated, reason = "Mesos clients still read the deprecated format")]
pub(crate) fn quota_status(visible: &AuthorizedView) -> wire::quota::QuotaStatus {
    let mut status = wire::quota::QuotaStatus::default();
    let quotas = visible.unfiltered().state().quotas();
    for (role, config) in quotas.filter(|(role, _)| visible.approver.can_view_quota(role)) {
        let guarantee = config
            .guarantees
            .iter()
            .map(|(name, amount)| wire::Resource {
                name: name.clone(),
                r#type: wire::value::Type::Scalar as i32,
                scalar: Some(*amount),
                ..Default::default()
            });
        status.infos.push(wire::quota::QuotaInfo {
            role: Some(role.to_owned()),
            guarantee: guarantee.collect(),
            ..Default::default()
        });
        status.configs.push(config.as_ref().clone());
    }
    status
}

/// Renders `/quota`.
pub(crate) fn render_quota(visible: &AuthorizedView) -> String {
    json::encode(&quota_status(visible))
}
