//! Writes [`Rules`] into the kernel, unless it has them.

use super::commands::{nft, run};
use std::collections::BTreeMap;
use tepui_network::firewall::{Jump, Rules};

/// The host's firewall.
#[derive(Default)]
pub(super) struct Firewall {
    /// For each purpose, the rules that were written last, and how `iptables-save` printed them.
    written: BTreeMap<String, (Rules, Vec<String>)>,
}

impl Firewall {
    /// Replaces the rules for the same purpose. The caller holds the host's lock.
    pub async fn write(&mut self, rules: Rules) -> Result<(), String> {
        let purpose = rules.purpose().to_owned();
        let saved = save().await?;
        delete_unwanted_hidden_jumps(&rules, &saved).await?;
        let installed = read_installed(&rules, &saved).await;
        let current = (rules, installed);
        if self.written.get(&purpose) != Some(&current) {
            let (rules, installed) = current;
            let script = rules.script(&installed);
            run("iptables-restore", &["--noflush", "--wait"], &script).await?;
            let saved = save().await?;
            // After a flush during the write, what is left must not pass for the rules.
            if rules.are_complete_in(&saved) {
                let installed = read_installed(&rules, &saved).await;
                self.written.insert(purpose, (rules, installed));
            }
        }
        Ok(())
    }
}

async fn save() -> Result<String, String> {
    run("iptables-save", &[], "").await
}

async fn read_installed(rules: &Rules, saved: &str) -> Vec<String> {
    let mut installed = rules.installed(saved);
    for jump in rules.hidden_jumps(saved) {
        if !find_handles(&jump).await.is_empty() {
            installed.push(jump.saved_form());
        }
    }
    installed
}

/// `iptables` can append to a chain with a rule that only `nft` can show, but not delete from it.
async fn delete_unwanted_hidden_jumps(rules: &Rules, saved: &str) -> Result<(), String> {
    let jumps = rules.hidden_jumps(saved);
    for jump in jumps.iter().filter(|jump| !jump.is_wanted) {
        let Jump { table, parent, .. } = jump;
        for handle in find_handles(jump).await {
            nft(&format!("delete rule ip {table} {parent} handle {handle}")).await?;
        }
    }
    Ok(())
}

async fn find_handles(jump: &Jump<'_>) -> Vec<u64> {
    let list = ["--handle", "list", "chain", "ip", jump.table, jump.parent];
    // A built-in chain does not exist before its first rule.
    let listing = run("nft", &list, "").await.unwrap_or_default();
    jump.handles_in(&listing)
}
