//! Writes the rules of [`tepui_network::teams`] into the kernel, unless it has them.

use super::commands::{nft, run};
use tepui_network::teams::{DISPATCH, QUERY, REMOVAL};

/// The host's table of `nftables`. It outlives the agent.
#[derive(Debug, Default)]
pub(super) enum TeamFirewall {
    /// The kernel may have anything.
    #[default]
    Unknown,
    Absent,
    /// The script that was run last.
    Written(String),
    /// Why the last script failed.
    Failed(String),
}

impl TeamFirewall {
    /// Runs `script`, or removes the rules without one.
    pub async fn write(&mut self, script: Option<String>) {
        let outcome = match (&*self, script) {
            (TeamFirewall::Absent, None) => return,
            (TeamFirewall::Written(written), Some(script)) if *written == script => return,
            (_, Some(script)) => nft(&script).await.map(|()| TeamFirewall::Written(script)),
            (_, None) if is_present().await => nft(REMOVAL).await.map(|()| TeamFirewall::Absent),
            (_, None) => Ok(TeamFirewall::Absent),
        };
        *self = outcome.unwrap_or_else(TeamFirewall::Failed);
    }

    /// Forgets what was written, if something else has removed it.
    pub async fn check(&mut self) {
        if matches!(self, TeamFirewall::Written(_)) && !is_present().await {
            *self = TeamFirewall::Unknown;
        }
    }

    /// Returns why the rules are not as they should be.
    pub fn problem(&self) -> Option<String> {
        match self {
            TeamFirewall::Failed(error) => Some(format!("--team_firewall: {error}")),
            _ => None,
        }
    }
}

async fn is_present() -> bool {
    let listing = run("nft", &QUERY, "").await;
    listing.is_ok_and(|listing| listing.contains(DISPATCH))
}
