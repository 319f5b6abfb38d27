//! CNI networks for a whole test cluster, in namespaces that leave the host unchanged. Needs root.

use crate::cluster::install_packages;
use anyhow::{Result, ensure};
use serde_json::json;
use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;
use tepui_test_support::namespaces;

const PLUGINS_DIR: &str = "/usr/lib/cni";

/// Runs `test` on a thread in new network and mount namespaces. The threads and processes that it
/// starts inherit them, so a cluster runs there as usual. The host's Docker engine stays reachable,
/// but its host and bridge networks do not.
///
/// # Errors
/// If the namespaces cannot be created, or `test` fails.
pub fn run_isolated(test: impl FnOnce(&CniNetworks) -> Result<()> + Send) -> Result<()> {
    if !Path::new(PLUGINS_DIR).join("bridge").exists() {
        install_packages(&["containernetworking-plugins"])?;
    }
    namespaces::run_isolated(|| {
        let dir = tempfile::Builder::new().prefix("tepui-cni-").tempdir()?;
        test(&CniNetworks { dir })
    })
}

/// A directory of CNI configurations, with the store of their addresses.
#[derive(Debug)]
pub struct CniNetworks {
    dir: TempDir,
}

impl CniNetworks {
    /// Defines a bridge network with the subnet `10.88.<number>.0/24`.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn define(&self, name: &str, number: u8) -> Result<()> {
        let config = json!({
            "cniVersion": "1.0.0",
            "name": name,
            "type": "bridge",
            "bridge": format!("cni{number}"),
            "isGateway": true,
            "ipam": {
                "type": "host-local",
                "subnet": format!("10.88.{number}.0/24"),
                "dataDir": self.store(),
            },
        });
        let file = self.dir.path().join(format!("{name}.conf"));
        Ok(fs::write(file, config.to_string())?)
    }

    /// Returns the flags of an agent that uses these networks.
    pub fn agent_flags(&self) -> [String; 2] {
        [
            format!("--network_cni_config_dir={}", self.dir.path().display()),
            format!("--network_cni_plugins_dir={PLUGINS_DIR}"),
        ]
    }

    /// Describes each address, interface, port mapping and namespace that is in use.
    ///
    /// # Errors
    /// If they cannot be listed.
    pub fn in_use(&self, agent_work_dir: &Path) -> Result<Vec<String>> {
        let list = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
        let files = list(&self.store()).flat_map(|network| list(&network.path()));
        let addresses =
            files.filter(|it| it.file_name().to_string_lossy().parse::<IpAddr>().is_ok());
        let entries = addresses.chain(list(&agent_work_dir.join("networks")));
        let mut used: Vec<String> = entries.map(|it| it.path().display().to_string()).collect();
        let command = "ip -o link show type veth; iptables-save | sed -n /--to-destination/p";
        let output = Command::new("sh").args(["-ec", command]).output()?;
        ensure!(output.status.success(), "{output:?}");
        used.extend(String::from_utf8(output.stdout)?.lines().map(str::to_owned));
        Ok(used)
    }

    fn store(&self) -> PathBuf {
        self.dir.path().join("addresses")
    }
}
