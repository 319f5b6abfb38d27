//! Restores what the plugins made for running tasks on Tepui's own networks: the place of their links
//! on the bridge, and their mapped ports. A network manager or a firewall reload removes them.

use super::{Networks, cni_config::Attachment, namespace, record::NetworkRecord};
use std::{sync::Weak, time::Duration};

const REPAIR_INTERVAL: Duration = Duration::from_secs(10);

impl Networks {
    /// Repairs the tasks' networks until they are dropped.
    pub async fn keep_repaired(networks: Weak<Networks>) {
        loop {
            tokio::time::sleep(REPAIR_INTERVAL).await;
            let Some(networks) = networks.upgrade() else {
                return;
            };
            if let Err(error) = networks.repair().await {
                tracing::warn!(error, "cannot repair the networks of running tasks");
            }
        }
    }

    async fn repair(&self) -> Result<(), String> {
        let attachments = self.own_attachments();
        if attachments.is_empty() {
            return Ok(());
        }
        let (mut ports, mut mapped) = (Vec::new(), Vec::new());
        for (id, attachment) in &attachments {
            ports.extend(bridge_port(attachment));
            if attachment.port_mapper().is_some() {
                mapped.push((id, attachment));
            }
        }
        self.virtual_networks.attach(&ports).await?;
        if mapped.is_empty() {
            return Ok(());
        }
        // The plugin names the container in the comment of its rules.
        let rules = super::overlay::nat_rules().await?;
        mapped.retain(|(id, _)| !rules.contains(id.as_str()));
        for (id, attachment) in mapped {
            let dir = self.config.state_dir.join(id);
            let plugins = self.plugin_runner(id, &dir);
            let is_live = || self.entries.lock().contains_key(id);
            if is_live() {
                tracing::info!(container = id, "restoring the mapped ports of a task");
                plugins.run_port_mapper("ADD", attachment).await?;
                // Its release may have run first.
                if !is_live() {
                    plugins.run_port_mapper("DEL", attachment).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns the complete attachments of the containers that still have their namespace.
    fn own_attachments(&self) -> Vec<(String, Attachment)> {
        let mut attachments = Vec::new();
        for id in self.owners() {
            let dir = self.config.state_dir.join(&id);
            let is_complete = self
                .addresses(&id)
                .is_some_and(|addresses| !addresses.is_empty());
            if is_complete && namespace::is_pinned(&dir.join(namespace::PIN)) {
                let record = NetworkRecord::read(&dir).unwrap_or_default();
                let own = record.attachments.into_iter();
                let own = own.filter(|attachment| self.virtual_networks.is_own(attachment));
                attachments.extend(own.map(|attachment| (id.clone(), attachment)));
            }
        }
        attachments
    }
}

/// Returns the bridge and the host's end of a task's link, which the plugin `bridge` lists first.
fn bridge_port(attachment: &Attachment) -> Option<(&str, &str)> {
    let interfaces = &attachment.result.as_ref()?["interfaces"];
    Some((
        interfaces[0]["name"].as_str()?,
        interfaces[1]["name"].as_str()?,
    ))
}
