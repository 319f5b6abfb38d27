//! `tepui explain`: shows why a framework or role does or does not receive offers.

use crate::{
    Context, ids,
    lists::{
        columns::{AGENTS, FRAMEWORKS, ROLES},
        pages::{ListQuery, quote_value},
    },
    output,
};
use anyhow::{Context as _, Result};
use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
};
use tepui_model::{
    Resources,
    operator::{
        Explanation,
        explanation::{Client, Reason},
    },
};
use tepui_operator_api::{Api, text};
use tepui_proto::json;

/// Maximum number of roles explained per invocation. Each can cost the master several milliseconds.
const MAX_ROLES: usize = 20;
/// Maximum number of agents, and of frameworks, whose names are looked up.
const MAX_NAME_LOOKUPS: usize = 50;

/// Options of `tepui explain`.
#[derive(Debug, clap::Args)]
pub(crate) struct ExplainOptions {
    /// Framework ID, unique ID prefix or suffix, or name. If neither a framework nor --role is
    /// given, explains all frameworks that are waiting for offers
    framework: Option<String>,
    /// Explain the framework in this role only or, without a framework, all frameworks in this role
    /// and its subroles
    #[arg(long)]
    role: Option<String>,
    /// List the hosts with GPUs instead, and say which have the kind of --gpu-model and --gpu-memory
    #[arg(long, conflicts_with_all = ["framework", "role"])]
    gpus: bool,
    #[command(flatten)]
    gpu_kind: super::gpu_hosts::GpuKind,
}

/// Fetches the explanation from the master and prints one line per group of agents.
pub(crate) async fn run(context: &Context, options: ExplainOptions) -> Result<ExitCode> {
    let needs = options.gpu_kind.needs();
    if options.gpus || !needs.is_empty() {
        super::gpu_hosts::explain(context, &needs).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let api = context.api()?;
    let framework = match &options.framework {
        Some(name_or_id) => Some(ids::resolve(&api, &FRAMEWORKS, name_or_id).await?),
        None => None,
    };
    let mut query = Vec::new();
    if let Some(framework) = &framework {
        query.push(("framework", text(framework, "id")));
    }
    if let Some(role) = &options.role {
        query.push(("role", role.as_str()));
    }
    let response = match query.as_slice() {
        [] => json::to_value(&explain_waiting_frameworks(&api).await?),
        query => api.master("/allocator/explain", query).await?,
    };
    if context.json {
        output::print_line(format_args!("{response:#}"))?;
        return Ok(ExitCode::SUCCESS);
    }
    let response: Explanation = json::from_value(&response).context(INCOMPATIBLE_RESPONSE)?;
    if query.is_empty() && response.clients.is_empty() {
        let message = "no frameworks are waiting for offers; run `tepui explain FRAMEWORK` to inspect a \
             specific one";
        output::print_line(format_args!("{message}"))?;
        return Ok(ExitCode::SUCCESS);
    }
    let names = DisplayNames::fetch(&api, &response).await;
    output::print_lines(&format_explanation(&response, &names)?)?;
    Ok(ExitCode::SUCCESS)
}

/// Error context for a response that cannot be parsed.
const INCOMPATIBLE_RESPONSE: &str =
    "cannot parse the response of /allocator/explain; the master may run a different release";

/// Explains all frameworks that are waiting for offers, with one request per top-level role.
async fn explain_waiting_frameworks(api: &Api) -> Result<Explanation> {
    let query = ListQuery {
        path: ROLES.path,
        filter: "waiting>0".into(),
        columns: "name".into(),
        ..ListQuery::default()
    };
    let rows = query.fetch_all(api).await?;
    // The explanation of a role includes its subroles.
    let roles = rows.iter().map(|it| text(it, "name"));
    let roles: Vec<&str> = roles.filter(|it| !it.contains('/')).collect();
    let mut merged = Explanation {
        complete: true,
        ..Explanation::default()
    };
    for role in roles.iter().take(MAX_ROLES) {
        let response = api.master("/allocator/explain", &[("role", role)]).await?;
        let response: Explanation = json::from_value(&response).context(INCOMPATIBLE_RESPONSE)?;
        let waiting = response.clients.into_iter().filter(|it| it.place.is_some());
        merged.clients.extend(waiting);
        merged.agents = response.agents;
        merged.agents_looked_at = response.agents_looked_at;
        merged.more_clients += response.more_clients;
        merged.complete &= response.complete;
    }
    if roles.len() > MAX_ROLES {
        let more = roles.len() - MAX_ROLES;
        let more = output::format_count(more, "more role");
        eprintln!("tepui: frameworks are waiting in {more}; use --role to explain one");
    }
    Ok(merged)
}

/// The names of agents' hosts and of frameworks, keyed by ID.
#[derive(Debug, Default)]
pub(crate) struct DisplayNames(BTreeMap<String, String>);

impl DisplayNames {
    /// Looks up the names of the agents and frameworks in an explanation. If the lookup fails, IDs
    /// are displayed instead.
    pub(crate) async fn fetch(api: &Api, explanation: &Explanation) -> DisplayNames {
        let clients = || explanation.clients.iter();
        let allocations = clients().flat_map(|it| &it.gets).map(|it| &it.agent_id);
        let examples = clients().flat_map(|it| &it.reasons);
        let agents = allocations.chain(examples.map(|it| &it.example));
        let agents: BTreeSet<&str> = agents.map(|it| it.value.as_str()).collect();
        let frameworks = clients().map(|it| it.framework_id.value.as_str());
        let mut names = BTreeMap::new();
        for (list, ids) in [(&AGENTS, agents), (&FRAMEWORKS, frameworks.collect())] {
            let ids: Vec<String> = ids
                .into_iter()
                .take(MAX_NAME_LOOKUPS)
                .map(quote_value)
                .collect();
            let query = ListQuery {
                path: list.path,
                filter: format!("id={}", ids.join(",")),
                ..ListQuery::default()
            };
            let rows = if ids.is_empty() {
                Vec::new()
            } else {
                query.fetch_all(api).await.unwrap_or_default()
            };
            for row in &rows {
                let name = if list.path == AGENTS.path {
                    crate::host_names::of_row(row)
                } else {
                    text(row, "name")
                };
                names.insert(text(row, "id").to_owned(), name.to_owned());
            }
        }
        DisplayNames(names)
    }

    /// Returns the name followed by the short ID, or the full ID if the name is unknown.
    fn display(&self, id: &str) -> String {
        match self.0.get(id) {
            Some(name) if !name.is_empty() => {
                format!("{} ({})", output::sanitize(name), ids::abbreviate(id))
            }
            _ => id.to_owned(),
        }
    }
}

/// Formats an explanation as human-readable lines.
pub(crate) fn format_explanation(
    explanation: &Explanation,
    names: &DisplayNames,
) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    if explanation.clients.is_empty() {
        lines.push("no matching frameworks are subscribed".to_owned());
    }
    for client in &explanation.clients {
        format_client(client, names, &mut lines)?;
    }
    if explanation.more_clients > 0 {
        lines.push(format!("{} more not shown", explanation.more_clients));
    }
    let (agents, examined) = (explanation.agents, explanation.agents_looked_at);
    if examined < agents {
        let agents = output::format_count(agents, "agent");
        lines.push(format!("examined {examined} of {agents}"));
    }
    if !explanation.complete {
        lines.push("an allocation cycle is in progress; these results may change".to_owned());
    }
    Ok(lines)
}

fn format_client(client: &Client, names: &DisplayNames, lines: &mut Vec<String>) -> Result<()> {
    let position = match client.place {
        Some(position) => format!("position {position} in the allocation order"),
        None => "not waiting for offers".to_owned(),
    };
    let (name, role) = (names.display(&client.framework_id.value), &client.role);
    lines.push(format!("{name} in role {role}: {position}"));
    if client.dormant {
        let dormant = "  deprioritized: it held unused offers that other frameworks needed, so it is \
             offered last";
        lines.push(dormant.to_owned());
    }
    if let Some(silent) = &client.silent {
        lines.push(format!("  receives no offers: {silent}"));
    }
    for entry in &client.gets {
        let agent = names.display(&entry.agent_id.value);
        let resources = Resources::from_wire(&entry.resources)?;
        lines.push(format!("  can be offered now on {agent}: {resources}"));
    }
    lines.extend(
        client
            .reasons
            .iter()
            .map(|it| format!("  {}", format_reason(it, names))),
    );
    Ok(())
}

/// Formats one group of agents with the reason why they are not offered.
pub(crate) fn format_reason(group: &Reason, names: &DisplayNames) -> String {
    let remaining = group.last_ends_in_seconds.map_or(String::new(), |last| {
        let first = group.first_ends_in_seconds.unwrap_or(last);
        match (format!("{first:.1}"), format!("{last:.1}")) {
            (first, last) if first == last => format!(", {last} s remaining"),
            (first, last) => format!(", {first} to {last} s remaining"),
        }
    });
    let (count, example) = (group.agents, names.display(&group.example.value));
    let (agents, example_prefix) = match count {
        1 => ("agent", ""),
        _ => ("agents", "such as "),
    };
    // The message can contain names chosen by frameworks, so sanitize it.
    let (reason, message) = (&group.reason, output::sanitize(&group.message));
    format!("{count:>7} {agents:<6}  {reason:<22} {message}{remaining}: {example_prefix}{example}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_names_agent_by_hostname() {
        let id = "15a92037-0808-4462-babb-122b5c06c8d2-S1";
        let mut group = Reason {
            reason: "FILTERED".into(),
            message: "it was declined".into(),
            agents: 1,
            first_ends_in_seconds: Some(3.51),
            last_ends_in_seconds: Some(3.52),
            ..Reason::default()
        };
        group.example.value = id.into();
        let names = DisplayNames(BTreeMap::from([(id.to_owned(), "a7".to_owned())]));
        let line = format_reason(&group, &names);
        assert!(line.contains(" 1 agent  "), "{line}");
        assert!(
            line.ends_with("declined, 3.5 s remaining: a7 (c8d2-S1)"),
            "{line}"
        );
        (group.agents, group.last_ends_in_seconds) = (2, Some(5.0));
        let line = format_reason(&group, &DisplayNames::default());
        assert!(line.contains(" 2 agents "), "{line}");
        let suffix = format!("3.5 to 5.0 s remaining: such as {id}");
        assert!(line.ends_with(&suffix), "{line}");
    }
}
