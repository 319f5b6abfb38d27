//! Writes the rules of services' addresses into the kernel, and keeps its flows in step with them.

use super::commands::{lock, nft, run};
use tepui_network::{
    addresses::{self, AddressRules, Addresses},
    flows::{self, Flows},
};

/// The host's table of `nftables`. It outlives the agent.
#[derive(Debug, Default)]
pub struct AddressTable {
    /// `None` if the kernel may have anything.
    installed: Option<AddressRules>,
}

impl AddressTable {
    /// Forgets what was written, if something else has removed it.
    pub async fn check(&mut self) {
        if self
            .installed
            .as_ref()
            .is_some_and(|rules| !rules.is_empty())
            && !is_present().await
        {
            self.installed = None;
        }
    }

    /// Puts the rules into effect. Returns whether earlier flows may now be stale.
    ///
    /// # Errors
    /// `nft` is missing or fails.
    pub async fn write(&mut self, rules: AddressRules) -> Result<bool, String> {
        if self.installed.as_ref() == Some(&rules) {
            return Ok(false);
        }
        let before = self.installed.take().filter(|before| !before.is_empty());
        if rules.is_empty() {
            // Only a table that this agent wrote is removed: another cluster may share the host.
            if before.is_some() {
                remove().await?;
            }
            self.installed = Some(rules);
            return Ok(false);
        }
        let _lock = lock().await?;
        let has_applied_difference = match &before {
            Some(before) => nft(&rules.script(Some(before))).await.is_ok(),
            None => false,
        };
        if !has_applied_difference {
            nft(&rules.script(None)).await?;
        }
        let may_have_stale_flows = before.is_none_or(|before| rules.outdates_flows(&before));
        self.installed = Some(rules);
        Ok(may_have_stale_flows)
    }

    /// Makes the kernel forget the flows that lead to no ready instance. Returns whether a draining
    /// instance still has a connection.
    ///
    /// # Errors
    /// `conntrack` is missing or fails.
    pub async fn move_flows(&self, addresses: &Addresses) -> Result<bool, String> {
        let flows = Flows::parse(&run("conntrack", &flows::QUERY, "").await?, addresses);
        for stale in flows.stale {
            let deletion = stale.deletion();
            // It fails if the flows have ended meanwhile.
            let _ = run("conntrack", &deletion.split(' ').collect::<Vec<_>>(), "").await;
        }
        Ok(flows.is_draining)
    }
}

async fn is_present() -> bool {
    let listing = run("nft", &addresses::QUERY, "").await;
    listing.is_ok_and(|listing| listing.contains(addresses::DISPATCH))
}

/// Removes the table, if the host has it.
pub(super) async fn remove() -> Result<(), String> {
    if is_present().await {
        nft(addresses::REMOVAL).await?;
    }
    Ok(())
}
