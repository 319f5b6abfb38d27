//! Reads CNI network configurations, and builds the configuration that each plugin receives.

use crate::cluster_dns::Route;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::{
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
};
use tepui_model::wire;

/// Extensions of configuration files. DC/OS uses `cni`.
const EXTENSIONS: [&str; 4] = ["conf", "conflist", "json", "cni"];
/// Mesos' wrapper that adds port mappings to another plugin.
const MESOS_PORT_MAPPER: &str = "mesos-cni-port-mapper";

type Object = Map<String, Value>;

/// A container's interface on one CNI network, with everything that DEL needs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Attachment {
    pub network: String,
    pub interface: String,
    pub requested_addresses: Vec<IpAddr>,
    /// The complete configuration of each plugin, in the order of ADD.
    pub plugins: Vec<Object>,
    /// The result of ADD, if it succeeded.
    pub result: Option<Value>,
}

impl Attachment {
    /// Returns how the interface's packets leave, as far as its plugin tells.
    pub fn route(&self) -> Route {
        let setting = |key| self.plugins.first().and_then(|plugin| plugin.get(key));
        let is_on = |key| setting(key).is_some_and(|value| *value == true);
        match setting("type").and_then(Value::as_str) {
            Some("bridge") if is_on("isGateway") || is_on("isDefaultGateway") => Route::ThroughHost,
            Some("ptp" | "calico" | "flannel") => Route::ThroughHost,
            _ => Route::Unknown,
        }
    }
}

/// The definition of a network.
#[derive(Debug)]
pub(super) struct CniNetwork {
    file: PathBuf,
    config: Value,
}

/// Returns the network `name` from the first file in `dir` that defines it.
///
/// # Errors
/// A file cannot be read, or one that mentions the name is invalid. Treating the network as
/// undefined would put the task on a Docker network of the same name.
pub(super) fn find(dir: &Path, name: &str) -> Result<Option<CniNetwork>, String> {
    let unreadable = |path: &Path, error| format!("cannot read {}: {error}", path.display());
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other.map_err(|error| unreadable(dir, error))?,
    };
    let paths = entries.flatten().map(|it| it.path());
    let mut files: Vec<PathBuf> = paths
        .filter(|it| has_extension(it) && it.is_file())
        .collect();
    files.sort();
    for file in files {
        let content = fs::read(&file).map_err(|error| unreadable(&file, error))?;
        match serde_json::from_slice::<Value>(&content) {
            Ok(config) if config["name"] == name => return Ok(Some(CniNetwork { file, config })),
            Ok(_) => {}
            Err(error) if String::from_utf8_lossy(&content).contains(&format!("\"{name}\"")) => {
                return Err(format!("{} is not valid JSON: {error}", file.display()));
            }
            Err(error) => {
                tracing::warn!(file = %file.display(), %error, "skipping an invalid CNI configuration");
            }
        }
    }
    Ok(None)
}

fn has_extension(path: &Path) -> bool {
    let extension = path.extension().and_then(|it| it.to_str());
    extension.is_some_and(|it| EXTENSIONS.contains(&it))
}

/// Returns advice if the network `name` is defined only by a file that [`find`] skips. Mesos reads
/// every file.
pub(super) fn describe_skipped(dir: &Path, name: &str) -> Option<String> {
    if find(dir, name).ok()?.is_some() {
        return None;
    }
    let defines = |path: &PathBuf| {
        let config = fs::read(path)
            .ok()
            .and_then(|it| serde_json::from_slice::<Value>(&it).ok());
        config.is_some_and(|it| it["name"] == name)
    };
    let paths = fs::read_dir(dir).ok()?.flatten().map(|it| it.path());
    let file = paths.filter(|it| it.is_file()).find(defines)?;
    Some(format!(
        "{} defines the network '{name}', but was skipped: its name must end with .{}",
        file.display(),
        EXTENSIONS.join(", .")
    ))
}

impl Attachment {
    /// Returns the plugin that maps its ports, if it has any.
    pub fn port_mapper(&self) -> Option<&Object> {
        let maps_ports = |plugin: &&Object| {
            let config = plugin.get("runtimeConfig");
            config.is_some_and(|config| config.get("portMappings").is_some())
        };
        self.plugins.iter().find(maps_ports)
    }
}

impl CniNetwork {
    /// Returns a network whose configuration is generated.
    pub fn generated(config: Value) -> CniNetwork {
        CniNetwork {
            file: PathBuf::new(),
            config,
        }
    }

    /// Returns the attachment that `info` requests, as the interface `eth<index>`.
    ///
    /// # Errors
    /// Names the invalid field of the task or of the configuration file.
    pub fn attachment(&self, info: &wire::NetworkInfo, index: usize) -> Result<Attachment, String> {
        let in_task = |problem| format!("container.network_infos: {problem}");
        let mappings = port_mappings(info).map_err(in_task)?;
        let requested_addresses = requested_addresses(info).map_err(in_task)?;
        let plugins = self.plugins(!mappings.is_empty());
        let mut plugins = plugins.map_err(|it| format!("{}: {it}", self.file.display()))?;
        let capabilities = [
            ("portMappings", json!(mappings)),
            ("ips", json!(requested_addresses)),
        ];
        let arguments = [
            ("org.apache.mesos", "network_info", network_info_json(info)),
            ("cni", "labels", json!(labels(info))),
            ("cni", "ips", json!(requested_addresses)),
        ];
        for plugin in &mut plugins {
            plugin.insert("name".into(), info.name().into());
            for (name, value) in &capabilities {
                if has_capability(plugin, name) && *value != json!([]) {
                    child(plugin, "runtimeConfig").insert((*name).into(), value.clone());
                }
            }
            for (group, key, value) in arguments.iter().filter(|it| it.2 != json!([])) {
                child(child(plugin, "args"), group).insert((*key).into(), value.clone());
            }
        }
        Ok(Attachment {
            network: info.name().to_owned(),
            interface: format!("eth{index}"),
            requested_addresses,
            plugins,
            result: None,
        })
    }

    /// Returns the plugins of the network, and `portmap` if ports need it.
    fn plugins(&self, maps_ports: bool) -> Result<Vec<Object>, String> {
        let mut portmap = Object::new();
        let list = match &self.config["plugins"] {
            Value::Array(list) if !list.is_empty() => list.as_slice(),
            Value::Null if self.config["type"] == MESOS_PORT_MAPPER => {
                exclude_devices(&self.config, &mut portmap)?;
                std::slice::from_ref(&self.config["delegate"])
            }
            Value::Null => std::slice::from_ref(&self.config),
            _ => return Err("`plugins` must be a list of at least one plugin".into()),
        };
        let mut plugins = Vec::new();
        for plugin in list {
            let is_program = |it: &str| !it.is_empty() && !it.contains('/');
            let is_valid = plugin["type"].as_str().is_some_and(is_program);
            let plugin = plugin.as_object().filter(|_| is_valid).cloned();
            let mut plugin = plugin.ok_or("each plugin needs a `type`, the name of its program")?;
            if let Some(version) = self.config.get("cniVersion") {
                plugin.insert("cniVersion".into(), version.clone());
            }
            plugins.push(plugin);
        }
        if maps_ports && !plugins.iter().any(|it| has_capability(it, "portMappings")) {
            // Plugins can be chained since 0.3.0.
            let version = plugins.last().map(version).filter(|it| *it >= "0.3.0");
            portmap.insert("cniVersion".into(), version.unwrap_or("0.3.1").into());
            portmap.insert("type".into(), "portmap".into());
            portmap.insert("capabilities".into(), json!({ "portMappings": true }));
            plugins.push(portmap);
        }
        Ok(plugins)
    }
}

/// Returns a plugin's version of the CNI specification. All versions so far compare as strings.
pub(super) fn version(plugin: &Object) -> &str {
    let version = plugin.get("cniVersion").and_then(Value::as_str);
    version.unwrap_or("0.1.0")
}

/// Translates `excludeDevices` of Mesos' port mapper for `portmap`. The network's own bridge needs
/// no exception there.
fn exclude_devices(mapper: &Value, portmap: &mut Object) -> Result<(), String> {
    let devices = mapper["excludeDevices"].as_array().into_iter().flatten();
    let mut devices = devices.filter(|it| **it != mapper["delegate"]["bridge"]);
    match (devices.next(), devices.next()) {
        (None, _) => {}
        (Some(device), None) => {
            for key in ["conditionsV4", "conditionsV6"] {
                portmap.insert(key.into(), json!(["!", "-i", device]));
            }
        }
        (Some(_), Some(_)) => {
            let problem = "`excludeDevices` can name only one device besides the bridge; use a \
                           .conflist with the plugin portmap and its `conditionsV4`";
            return Err(problem.into());
        }
    }
    Ok(())
}

fn has_capability(plugin: &Object, name: &str) -> bool {
    let capabilities = plugin.get("capabilities");
    capabilities.is_some_and(|it| it[name] == true)
}

/// Returns the object at `key`, which replaces any other value.
fn child<'a>(parent: &'a mut Object, key: &str) -> &'a mut Object {
    let value = parent.entry(key).or_insert(Value::Null);
    if !value.is_object() {
        *value = json!({});
    }
    value.as_object_mut().expect("the value is an object")
}

fn requested_addresses(info: &wire::NetworkInfo) -> Result<Vec<IpAddr>, String> {
    let addresses = info.ip_addresses.iter();
    let addresses = addresses.filter_map(|it| it.ip_address.as_deref());
    let parse = |it: &str| {
        it.parse()
            .map_err(|_| format!("ip_address {it:?} is not an IP address"))
    };
    addresses.map(parse).collect()
}

fn port_mappings(info: &wire::NetworkInfo) -> Result<Vec<Value>, String> {
    let convert = |it: &wire::network_info::PortMapping| {
        let protocol = it.protocol.as_deref().unwrap_or("tcp").to_lowercase();
        if !["tcp", "udp", "sctp"].contains(&protocol.as_str()) {
            return Err(format!("protocol {protocol:?} must be tcp, udp or sctp"));
        }
        let (host, container) = (it.host_port, it.container_port);
        if ![host, container].iter().all(|it| (1..=65535).contains(it)) {
            return Err(format!(
                "host_port {host} and container_port {container} must be from 1 to 65535"
            ));
        }
        Ok(json!({ "hostPort": host, "containerPort": container, "protocol": protocol }))
    };
    info.port_mappings.iter().map(convert).collect()
}

fn labels(info: &wire::NetworkInfo) -> Vec<Value> {
    let labels = info.labels.iter().flat_map(|it| &it.labels);
    let labels = labels.map(|it| without_unset(json!({ "key": it.key, "value": it.value })));
    labels.collect()
}

/// Returns the Mesos JSON of `info`.
fn network_info_json(info: &wire::NetworkInfo) -> Value {
    let addresses = info.ip_addresses.iter().map(|it| {
        let protocol = it.protocol().as_str_name();
        without_unset(json!({ "protocol": protocol, "ip_address": it.ip_address }))
    });
    let mappings = info.port_mappings.iter().map(|it| {
        without_unset(json!({
            "host_port": it.host_port,
            "container_port": it.container_port,
            "protocol": it.protocol,
        }))
    });
    let labels = without_unset(json!({ "labels": labels(info) }));
    without_unset(json!({
        "name": info.name,
        "ip_addresses": addresses.collect::<Value>(),
        "groups": info.groups,
        "labels": info.labels.is_some().then_some(labels),
        "port_mappings": mappings.collect::<Value>(),
    }))
}

fn without_unset(mut message: Value) -> Value {
    if let Some(fields) = message.as_object_mut() {
        fields.retain(|_, it| !it.is_null() && *it != json!([]));
    }
    message
}
