//! `deploy`, and the older keys for replicas, CPUs, memory and GPUs.
//!
//! A container of Compose has no limit unless it names one. A service must request something, so it
//! requests little, and may use more.

use crate::{
    Report, Result,
    service::{Context, Service},
    tree::Item,
};
use serde_json::{Value, json};

const DEFAULT_CPUS: f64 = 0.1;
const DEFAULT_MEGABYTES: f64 = 128.0;
/// Docker's least limit. A smaller number is most likely one without its unit.
const MIN_MEGABYTES: f64 = 6.0;

pub(crate) fn read(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    let item = service.item;
    let deploy = item.get("deploy");
    if let Some(deploy) = deploy {
        read_deploy(deploy, service, context.report)?;
    }
    if let Some(replicas) = deploy
        .and_then(|deploy| deploy.get("replicas"))
        .or(item.get("scale"))
    {
        service.app["instances"] = replicas.count()?.into();
    }
    let nested = |section: &str, key: &str| deploy?.get("resources")?.get(section)?.get(key);
    let cpu_limit = amount(nested("limits", "cpus").or(item.get("cpus")), cpus)?;
    let cpu_request = amount(nested("reservations", "cpus"), cpus)?;
    let memory_limit = amount(
        nested("limits", "memory").or(item.get("mem_limit")),
        megabytes,
    )?;
    let memory_request = amount(
        nested("reservations", "memory").or(item.get("mem_reservation")),
        megabytes,
    )?;
    for (field, request, limit, default) in [
        ("cpus", cpu_request, cpu_limit, DEFAULT_CPUS),
        ("mem", memory_request, memory_limit, DEFAULT_MEGABYTES),
    ] {
        if request
            .zip(limit)
            .is_some_and(|(request, limit)| request > limit)
        {
            return Err(item.problem(format!("its reservation of {field} is above its limit")));
        }
        service.app[field] = request
            .unwrap_or(default.min(limit.unwrap_or(default)))
            .into();
        service.app["resourceLimits"][field] = limit.map_or(json!("unlimited"), Value::from);
    }
    if let Some(limit) = nested("limits", "pids") {
        service.add_parameter("pids-limit", limit.text()?);
    }
    if let Some(requests) = nested("reservations", "devices").or(item.get("gpus")) {
        service.app["gpus"] = count_gpus(requests, context.report)?.into();
    }
    Ok(())
}

/// Compose's `all`, which is also its default, becomes one GPU: a service asks before it has a host.
fn count_gpus(requests: &Item, report: &mut Report) -> Result<u32> {
    let one_for_all = |item: &Item, report: &mut Report| {
        let warning = item.problem("gets one GPU, not all of its host; give a count for more");
        report.warnings.push(warning);
        1
    };
    if requests.text().is_ok_and(|text| text == "all") {
        return Ok(one_for_all(requests, report));
    }
    let mut total = 0_u32;
    for request in requests.list()? {
        request.check_keys(
            &["capabilities", "count", "device_ids", "driver"],
            &["options"],
            report,
        )?;
        if let Some(ids) = request.get("device_ids") {
            return Err(ids.problem("the agent chooses the GPUs; give a count instead"));
        }
        if let Some(capabilities) = request.get("capabilities")
            && capabilities.texts()?.contains(&"tpu")
        {
            return Err(capabilities.problem("only GPUs can be reserved"));
        }
        total = total.saturating_add(match request.get("count") {
            Some(count) if !matches!(count.text()?, "all" | "-1") => count.count()?,
            _ => one_for_all(request, report),
        });
    }
    Ok(total)
}

fn read_deploy(deploy: &Item, service: &mut Service<'_>, report: &mut Report) -> Result<()> {
    if let Some(placement) = deploy.get("placement") {
        return Err(placement
            .problem("not supported; use x-tepui.constraints, such as [[hostname, IS, node1]]"));
    }
    let ignored = [
        "endpoint_mode",
        "labels",
        "restart_policy",
        "rollback_config",
        "update_config",
    ];
    deploy.check_keys(&["mode", "replicas", "resources"], &ignored, report)?;
    match deploy.text_of("mode")? {
        None | Some("replicated") => {}
        Some("global") => service.app["daemon"] = true.into(),
        Some(_) => {
            return Err(
                deploy.problem("expected the mode replicated or global; write others as a job")
            );
        }
    }
    let Some(resources) = deploy.get("resources") else {
        return Ok(());
    };
    resources.check_keys(&["limits", "reservations"], &[], report)?;
    if let Some(limits) = resources.get("limits") {
        limits.check_keys(&["cpus", "memory", "pids"], &[], report)?;
    }
    if let Some(reservations) = resources.get("reservations") {
        reservations.check_keys(&["cpus", "devices", "memory"], &[], report)?;
    }
    Ok(())
}

/// Zero means none.
fn amount(item: Option<&Item>, parse: fn(&Item) -> Result<f64>) -> Result<Option<f64>> {
    Ok(item.map(parse).transpose()?.filter(|amount| *amount > 0.0))
}

fn cpus(item: &Item) -> Result<f64> {
    let cpus = item.text()?.trim().parse().ok();
    let cpus = cpus.filter(|cpus: &f64| cpus.is_finite() && *cpus >= 0.0);
    cpus.ok_or_else(|| item.problem("expected a number of CPUs, such as 0.5"))
}

/// Reads a number of bytes with an optional unit, and returns whole megabytes.
pub(crate) fn megabytes(item: &Item) -> Result<f64> {
    let text = item.text()?.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(
        text.find(|letter: char| !letter.is_ascii_digit() && letter != '.')
            .unwrap_or(text.len()),
    );
    let power = match unit.trim_start() {
        "" | "b" => Some(-2),
        "k" | "kb" | "kib" => Some(-1),
        "m" | "mb" | "mib" => Some(0),
        "g" | "gb" | "gib" => Some(1),
        "t" | "tb" | "tib" => Some(2),
        _ => None,
    };
    let size = number
        .parse::<f64>()
        .ok()
        .zip(power)
        .map(|(number, power)| number * 1024_f64.powi(power));
    let size = size.filter(|size| size.is_finite() && (*size == 0.0 || *size >= MIN_MEGABYTES));
    size.map(f64::ceil).ok_or_else(|| {
        item.problem(format!(
            "expected a size of at least {MIN_MEGABYTES}m, such as 512m or 1.5g"
        ))
    })
}
