//! The quotas, shares and claims for which the master withholds resources from a scheduler. The
//! scheduler sees only smaller offers, or none.

use crate::{Context, output};
use anyhow::Result;
use std::time::Duration;
use tepui_model::operator::Explanation;
use tepui_proto::json;

const REASONS: [&str; 4] = [
    "QUOTA_LIMIT",
    "KEPT_FOR_GUARANTEES",
    "CLAIMED",
    "TEAM_SHARE",
];
const MAX_LINES: usize = 5;
/// The caller has an answer without these lines, so it does not wait long for them.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a line for each reason, in one role of the framework or in all. Returns none if the master
/// does not answer, or refuses to.
pub(crate) async fn fetch(context: &Context, framework: &str, role: Option<&str>) -> Vec<String> {
    match tokio::time::timeout(TIMEOUT, fetch_explanation(context, framework, role)).await {
        Ok(Ok(explanation)) => format_reasons(&explanation),
        _ => Vec::new(),
    }
}

async fn fetch_explanation(
    context: &Context,
    framework: &str,
    role: Option<&str>,
) -> Result<Explanation> {
    let mut query = vec![("framework", framework)];
    query.extend(role.map(|it| ("role", it)));
    let response = context.api()?.master("/allocator/explain", &query).await?;
    Ok(json::from_value(&response)?)
}

fn format_reasons(explanation: &Explanation) -> Vec<String> {
    let lines = explanation.clients.iter().flat_map(|client| {
        let reasons = client
            .reasons
            .iter()
            .filter(|it| REASONS.contains(&&*it.reason));
        reasons.map(move |it| {
            let (role, agents) = (&client.role, output::format_count(it.agents, "agent"));
            output::sanitize(&format!(
                "withheld from role {role} on {agents}: {}",
                it.message
            ))
        })
    });
    lines.take(MAX_LINES).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_model::operator::explanation::{Client, Reason};

    #[test]
    fn only_quotas_and_claims_are_listed() {
        let reason = |name: &str| Reason {
            reason: name.into(),
            message: name.to_lowercase(),
            agents: 2,
            ..Reason::default()
        };
        let client = Client {
            role: "batch".into(),
            reasons: ["FILTERED", "CLAIMED", "USED", "QUOTA_LIMIT"]
                .map(reason)
                .into(),
            ..Client::default()
        };
        let explanation = Explanation {
            clients: vec![client],
            ..Explanation::default()
        };
        assert_eq!(
            format_reasons(&explanation),
            [
                "withheld from role batch on 2 agents: claimed",
                "withheld from role batch on 2 agents: quota_limit"
            ]
        );
    }
}
