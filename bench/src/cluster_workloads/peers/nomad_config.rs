//! Generates Nomad's configuration. It keeps Nomad on loopback and away from the images and
//! containers of others, and leaves its timing at the defaults.

use super::system::TaskKind;
use crate::docker::DEFAULT_SOCKET;
use anyhow::Result;
use std::path::Path;
use tepui_test_support::ports::free_port;

/// The fingerprints that read only the host. The others query Consul, Vault or the metadata
/// services of clouds, or run plugins.
const FINGERPRINTS: &str = "arch,cgroup,cpu,host,memory,network,nomad,signal,storage";

/// The loopback ports of one server or client.
#[derive(Clone, Copy, Debug)]
pub(super) struct AgentPorts {
    pub(super) http: u16,
    pub(super) rpc: u16,
    serf: u16,
}

impl AgentPorts {
    /// Returns distinct unused ports for `count` agents.
    pub(super) fn unused(count: usize) -> Result<Vec<AgentPorts>> {
        let ports = |_| {
            let (http, rpc, serf) = (free_port()?, free_port()?, free_port()?);
            Ok(AgentPorts { http, rpc, serf })
        };
        (0..count).map(ports).collect()
    }
}

/// Returns the task driver. Of those for processes, `raw_exec` starts a task fastest: `exec` would
/// add namespaces as Tepui does, but also build a chroot for each task.
pub(super) fn driver(kind: TaskKind) -> &'static str {
    match kind {
        TaskKind::Process => "raw_exec",
        TaskKind::Docker | TaskKind::NativeImage => "docker",
    }
}

pub(super) fn server(dir: &Path, ports: AgentPorts, servers: &[AgentPorts]) -> String {
    let (common, count) = (common(dir, ports), servers.len());
    let peers = addresses(servers.iter().map(|it| it.serf));
    format!(
        r#"{common}
server {{
  enabled = true
  bootstrap_expect = {count}
  server_join {{
    retry_join = {peers:?}
    retry_interval = "1s"
  }}
}}
"#
    )
}

pub(super) fn client(
    dir: &Path,
    ports: AgentPorts,
    servers: &[AgentPorts],
    kind: TaskKind,
) -> String {
    let (common, driver) = (common(dir, ports), driver(kind));
    let servers = addresses(servers.iter().map(|it| it.rpc));
    // Nomad would otherwise delete the image after the last task, and remove the containers of
    // other Nomad clients.
    format!(
        r#"{common}
client {{
  enabled = true
  servers = {servers:?}
  network_interface = "lo"
  cpu_total_compute = 1000000
  memory_total_mb = 1000000
  gc_max_allocs = 10000
  options = {{
    "fingerprint.allowlist" = "{FINGERPRINTS}"
    "driver.allowlist" = "{driver}"
  }}
}}
plugin "raw_exec" {{
  config {{ enabled = true }}
}}
plugin "docker" {{
  config {{
    endpoint = "unix://{DEFAULT_SOCKET}"
    gc {{
      image = false
      dangling_containers {{ enabled = false }}
    }}
  }}
}}
"#
    )
}

/// Returns the settings of both servers and clients.
fn common(dir: &Path, AgentPorts { http, rpc, serf }: AgentPorts) -> String {
    let data_dir = dir.join("data");
    // Every agent probes Consul's address, whatever else is disabled.
    let nowhere = format!("unix://{}", dir.join("absent.sock").display());
    // The limit on connections would reject the concurrent writes of a failover.
    format!(
        r#"name = "agent-{http}"
data_dir = {data_dir:?}
bind_addr = "127.0.0.1"
ports {{
  http = {http}
  rpc = {rpc}
  serf = {serf}
}}
advertise {{
  http = "127.0.0.1:{http}"
  rpc = "127.0.0.1:{rpc}"
  serf = "127.0.0.1:{serf}"
}}
limits {{ http_max_conns_per_client = 0 }}
disable_update_check = true
reporting {{
  license {{ enabled = false }}
}}
consul {{
  address = {nowhere:?}
  grpc_address = {nowhere:?}
  auto_advertise = false
  server_auto_join = false
  client_auto_join = false
}}
vault {{
  enabled = false
  address = {nowhere:?}
}}"#
    )
}

fn addresses(ports: impl Iterator<Item = u16>) -> Vec<String> {
    ports.map(|it| format!("127.0.0.1:{it}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORTS: AgentPorts = AgentPorts {
        http: 1,
        rpc: 2,
        serf: 3,
    };

    /// Asserts that each of `settings` is in `config`, whatever its line breaks.
    #[track_caller]
    fn assert_has(config: &str, settings: &[&str]) {
        let line = config.split_whitespace().collect::<Vec<_>>().join(" ");
        for setting in settings {
            assert!(line.contains(setting), "{setting} is not in:\n{config}");
        }
    }

    #[test]
    fn agents_contact_only_each_other() {
        let dir = Path::new("/run");
        let server = server(dir, PORTS, &[PORTS]);
        let client = client(dir, PORTS, &[PORTS], TaskKind::Process);
        let settings = [
            r#"bind_addr = "127.0.0.1""#,
            r#"advertise { http = "127.0.0.1:1" rpc = "127.0.0.1:2" serf = "127.0.0.1:3" }"#,
            "disable_update_check = true",
            "reporting { license { enabled = false } }",
            r#"consul { address = "unix:///run/absent.sock""#,
            r#"grpc_address = "unix:///run/absent.sock""#,
            "auto_advertise = false server_auto_join = false client_auto_join = false",
            r#"vault { enabled = false address = "unix:///run/absent.sock" }"#,
        ];
        assert_has(&server, &settings);
        assert_has(&server, &[r#"retry_join = ["127.0.0.1:3"]"#]);
        assert_has(&client, &settings);
        let allowlist = format!(r#""fingerprint.allowlist" = "{FINGERPRINTS}""#);
        assert_has(&client, &[r#"servers = ["127.0.0.1:2"]"#, &allowlist]);
        // An empty list would allow every fingerprint.
        assert!(FINGERPRINTS.contains("cpu"));
        for remote in ["env_", "consul", "vault"] {
            assert!(!FINGERPRINTS.contains(remote), "{remote}");
        }
    }

    #[test]
    fn client_leaves_other_images_and_containers_alone() {
        for kind in [TaskKind::Process, TaskKind::Docker] {
            let config = client(Path::new("/run"), PORTS, &[PORTS], kind);
            let drivers = format!(r#""driver.allowlist" = "{}""#, driver(kind));
            let gc = "gc { image = false dangling_containers { enabled = false } }";
            assert_has(&config, &[&drivers, gc]);
        }
        // Nomad pulls an image without a tag or with the tag `latest`, even if the engine has it.
        let tag = crate::docker::DEFAULT_IMAGE.split_once(':');
        assert!(tag.is_some_and(|(_, tag)| tag != "latest"));
    }
}
