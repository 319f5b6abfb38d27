//! Writes [`Rules`] into the kernel, unless it has them.

use super::commands::run;
use std::collections::BTreeMap;
use tepui_network::firewall::Rules;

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
        let installed = read_installed(&rules, &save().await?).await;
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
        let check = [
            "--wait",
            "-t",
            jump.table,
            "-C",
            jump.parent,
            "-j",
            jump.target,
        ];
        if run("iptables", &check, "").await.is_ok() {
            installed.push(jump.saved_form());
        }
    }
    installed
}
