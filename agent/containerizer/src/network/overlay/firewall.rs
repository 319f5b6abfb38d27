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
        let installed = read_installed(&rules).await?;
        let current = (rules, installed);
        if self.written.get(&purpose) != Some(&current) {
            let (rules, installed) = current;
            let script = rules.script(&installed);
            run("iptables-restore", &["--noflush", "--wait"], &script).await?;
            let installed = read_installed(&rules).await?;
            self.written.insert(purpose, (rules, installed));
        }
        Ok(())
    }
}

async fn read_installed(rules: &Rules) -> Result<Vec<String>, String> {
    let saved = run("iptables-save", &[], "").await?;
    let mut installed = rules.installed(&saved);
    for jump in rules.hidden_jumps(&saved) {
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
    Ok(installed)
}
