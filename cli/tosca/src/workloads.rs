//! Builds the definition of an app or a job from the properties of its node and its runtime.

use crate::{
    DEPLOYMENT_KEY, Deployment, Settings,
    field::{Field, Result},
    functions::Evaluator,
    schema::megabytes,
    secret_prefix,
    topology::{Component, Role},
};
use serde_json::{Map, Value, json};
use tepui_spec_file::{Diagnostic, node::Kind};

/// The path by which labels ask a balancer for its default certificate.
const DEFAULT_CERTIFICATE: &str = "/etc/ssl/cert.pem";

/// An app or a job, with its values evaluated.
struct Workload<'a> {
    node: &'a Component<'a>,
    settings: Settings<'a>,
    properties: Field<'a>,
    /// The properties of the runtime's capability `host`.
    host: Field<'a>,
    image: &'a str,
    instances: u32,
    gpus: u32,
    /// The IDs of the apps or jobs that it needs.
    needs: Vec<&'a str>,
}

/// Adds an app or a job to the deployment.
pub(crate) fn add<'a>(
    deployment: &mut Deployment,
    node: &'a Component<'a>,
    evaluator: &Evaluator<'a>,
    settings: Settings<'_>,
) -> Result<()> {
    let components = &evaluator.topology.components;
    let runtime = node.host.map_or(node, |it| &components[it]);
    let capability = |owner: &'a Component<'a>, name| {
        let properties = owner.capabilities.get(name);
        let place = owner.field.get("capabilities").get(name).get("properties");
        let values = properties.map(|it| evaluator.properties(it, owner));
        Ok((values.unwrap_or_else(|| Ok(place.node.clone()))?, place))
    };
    let properties = evaluator.properties(&node.properties, node)?;
    let (host, host_place) = capability(runtime, "host")?;
    let host = host_place.with(&host);
    let mut instances = None;
    for owner in [runtime, node] {
        let (scalable, place) = capability(owner, "scalable")?;
        instances = instance_count(&place.with(&scalable))?.or(instances);
    }
    let image = evaluator.evaluate(&node.image, Some(node), 0)?;
    let image = node.image.with(&image).optional(Field::text)?;
    let image = image.unwrap_or_default().trim();
    (node.image).ensure(!image.is_empty(), "is empty; name a Docker image")?;
    let publish_all = host.get("publish_all");
    let message = "is not supported; list the ports in publish_ports";
    publish_all.ensure(!publish_all.boolean()?, message)?;
    let workload = Workload {
        node,
        settings,
        properties: node.field.get("properties").with(&properties),
        gpus: host.get("num_gpus").optional(Field::count)?.unwrap_or(0),
        host,
        image,
        instances: instances.unwrap_or(1),
        needs: node.needs.iter().map(|it| &*components[it].id).collect(),
    };
    match node.role {
        Role::App => workload.add_app(deployment),
        _ => workload.add_job(deployment),
    }
}

/// Returns the number of instances that a capability `scalable` asks for.
fn instance_count(scalable: &Field<'_>) -> Result<Option<u32>> {
    let read = |name| scalable.get(name).optional(Field::count);
    let (min, max) = (read("min_instances")?, read("max_instances")?);
    let Some(count) = read("count")?.or(read("default_instances")?).or(min) else {
        return Ok(None);
    };
    let is_in_range = (min.unwrap_or(0)..=max.unwrap_or(u32::MAX)).contains(&count);
    let message = format!("{count} is not between min_instances and max_instances");
    scalable.ensure(is_in_range, message)?;
    Ok(Some(count))
}

impl Workload<'_> {
    fn add_app(&self, deployment: &mut Deployment) -> Result<()> {
        let (properties, warnings) = (&self.properties, &mut deployment.warnings);
        let mut app = self.common_fields("cmd")?;
        let mut env = text_map(&properties.get("environment_variables"), warnings)?;
        for (name, value) in text_map(&properties.get("secrets"), warnings)? {
            let is_name = name
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || it == '_');
            let message = "expected a variable name of letters, digits and underscores";
            (properties.get("secrets").get(&name)).ensure(is_name && !name.is_empty(), message)?;
            // The scheduler stores no empty secret.
            let Some(text) = value.as_str().filter(|it| !it.is_empty()) else {
                env.insert(name, value);
                continue;
            };
            let app_name = self.node.id.rsplit('/').next().unwrap_or_default();
            let source = format!("{}{app_name}/{name}", secret_prefix(self.settings.name));
            app["secrets"][&name] = json!({ "source": source });
            deployment.secrets.insert(source, text.to_owned());
            env.insert(name.clone(), json!({ "secret": name }));
        }
        let ports = self.host.get("publish_ports").items()?;
        let mut labels = text_map(&properties.get("labels"), warnings)?;
        labels.insert(DEPLOYMENT_KEY.to_owned(), self.settings.name.into());
        let mut add_label =
            |key: String, value: &str| _ = labels.entry(key).or_insert(value.into());
        let is_https = properties.get("enable_https").boolean()?;
        for index in 0..ports.len() {
            add_label("HAPROXY_GROUP".to_owned(), "external");
            if is_https {
                add_label(format!("HAPROXY_{index}_MODE"), "http");
                add_label(format!("HAPROXY_{index}_SSL_CERT"), DEFAULT_CERTIFICATE);
            }
        }
        let is_privileged = self.is_privileged()?;
        app["container"] = json!({
            "type": self.container_type(),
            "docker": {
                "image": self.image,
                "forcePullImage": properties.get("force_pull_image").boolean()?,
                "privileged": is_privileged && self.gpus == 0,
            },
            "volumes": self.volumes(self.settings.name, warnings)?,
        });
        let ports = ports.iter().map(|it| self.port(it));
        let ports = ports.collect::<Result<Value>>()?;
        if self.gpus == 0 {
            app["networks"] = json!([{ "mode": "container/bridge" }]);
            app["container"]["portMappings"] = ports;
        } else {
            if ports != json!([]) {
                let message = "with GPUs the app is on the host's network, so it must listen on \
                               $PORT0, $PORT1 and so on instead of the source ports";
                warnings.push(self.host.get("publish_ports").error(message));
            }
            if is_privileged {
                let message = "has no effect on an app with GPUs";
                warnings.push(properties.get("privileged").error(message));
            }
            app["networks"] = json!([{ "mode": "host" }]);
            app["portDefinitions"] = ports;
        }
        app["id"] = self.node.id.as_str().into();
        app["instances"] = self.instances.into();
        app["dependencies"] = self.needs.as_slice().into();
        app["env"] = env.into();
        app["labels"] = labels.into();
        deployment.apps.push(app);
        Ok(())
    }

    fn add_job(&self, deployment: &mut Deployment) -> Result<()> {
        let (node, properties) = (self.node, &self.properties);
        let warnings = &mut deployment.warnings;
        let message = "a job has one instance, but its runtime asks for another number";
        node.field.ensure(self.instances == 1, message)?;
        let mut job = self.common_fields("command")?;
        job["name"] = node.id.as_str().into();
        for name in ["description", "epsilon"] {
            set(&mut job, name, properties.get(name).optional(Field::text)?);
        }
        let retries = properties.get("retries").optional(Field::count)?;
        set(&mut job, "retries", retries);
        let schedule = properties.get("schedule");
        match schedule.optional(Field::text)?.map(str::trim) {
            // INDIGO's templates for jobs that run once have this placeholder.
            Some(text) if text.starts_with("R0/") => {
                let message = "R0 has no runs and is left out, so the job runs once";
                warnings.push(schedule.error(message));
            }
            Some(text) => {
                schedule.ensure(!text.is_empty(), "is empty; fill it in or remove it")?;
                let message = "a job runs on a schedule or after its parent_job; remove one";
                schedule.ensure(self.needs.is_empty(), message)?;
                job["schedule"] = text.into();
            }
            None => {}
        }
        if !self.needs.is_empty() {
            job["parents"] = self.needs.as_slice().into();
        }
        let mut env = text_map(&properties.get("environment_variables"), warnings)?;
        env.insert(DEPLOYMENT_KEY.to_owned(), self.settings.name.into());
        let env = env.iter().map(|it| json!({ "name": it.0, "value": it.1 }));
        job["environmentVariables"] = env.collect();
        job["container"] = json!({
            "type": self.container_type(),
            "image": self.image,
            "forcePullImage": properties.get("force_pull_image").boolean()?,
            "volumes": self.volumes(&node.id, warnings)?,
        });
        if self.is_privileged()? {
            job["container"]["parameters"] = json!([{ "key": "privileged", "value": "true" }]);
            let written = ["privileged", "priviliged"].map(|it| &node.properties[it].value);
            if written.iter().all(|it| it.is_null()) {
                let message =
                    "is true by default for jobs; set it to false unless the job needs it";
                warnings.push(written[0].error(message));
            }
        }
        let (labels, ports) = (properties.get("labels"), self.host.get("publish_ports"));
        if !labels.entries()?.is_empty() {
            warnings.push(labels.error("has no effect, because jobs have no labels"));
        }
        if !ports.items()?.is_empty() {
            warnings.push(ports.error("has no effect on jobs, which use the host's network"));
        }
        deployment.jobs.push(job);
        Ok(())
    }

    /// Returns the fields that apps and jobs share. They name the command differently.
    fn common_fields(&self, command_key: &str) -> Result<Value> {
        let constraints = self.properties.get("constraints").items()?;
        let constraints = constraints.iter().map(Field::texts);
        let mut fields = json!({
            "uris": self.properties.get("uris").texts()?,
            "constraints": constraints.collect::<Result<Vec<_>>>()?,
        });
        let command = self.properties.get("command");
        let line = command.optional(Field::text)?.map(str::trim);
        command.ensure(line != Some(""), "is empty; fill it in or remove it")?;
        set(&mut fields, command_key, line);
        let cpus = self.host.get("num_cpus");
        let amount = cpus.optional(Field::number)?;
        cpus.ensure(amount.is_none_or(|it| it >= 0.0), "must not be negative")?;
        set(&mut fields, "cpus", amount);
        for (key, name) in [("mem", "mem_size"), ("disk", "disk_size")] {
            set(&mut fields, key, self.host.get(name).optional(megabytes)?);
        }
        set(&mut fields, "gpus", Some(self.gpus).filter(|it| *it > 0));
        Ok(fields)
    }

    fn container_type(&self) -> &'static str {
        if self.gpus == 0 { "DOCKER" } else { "MESOS" }
    }

    fn is_privileged(&self) -> Result<bool> {
        let old_spelling = self.properties.get("priviliged").optional(Field::boolean)?;
        old_spelling.map_or_else(|| self.properties.get("privileged").boolean(), Ok)
    }

    /// Returns a port mapping or, on the host's network, a port definition.
    fn port(&self, port: &Field<'_>) -> Result<Value> {
        port.check_keys(&["protocol", "source", "target"])?;
        let number = |it: &Field<'_>| {
            u16::try_from(it.integer()?).map_err(|_| it.error("expected a port from 0 to 65535"))
        };
        let field = port.get("protocol");
        let protocol = field.optional(Field::text)?.unwrap_or("tcp").to_lowercase();
        field.ensure(
            protocol == "tcp" || protocol == "udp",
            "expected tcp or udp",
        )?;
        let target = port.get("target").optional(number)?.unwrap_or(0);
        Ok(match self.gpus {
            0 => json!({ "protocol": protocol, "containerPort": number(&port.require("source")?)?,
                "hostPort": 0, "servicePort": target }),
            _ => json!({ "protocol": protocol, "port": target }),
        })
    }

    /// Returns the volumes. All local ones are the subdirectory `owner` of the volume directory.
    fn volumes(&self, owner: &str, warnings: &mut Vec<Diagnostic>) -> Result<Vec<Value>> {
        let mut volumes: Vec<Value> = Vec::new();
        for field in self.host.get("volumes").items()? {
            let parts: Vec<&str> = field.text()?.split(':').map(str::trim).collect();
            let usage = "expected PATH:MODE or NAME:PATH:MODE:dvdi:DRIVER, where MODE is rw or ro";
            field.ensure(!parts.contains(&""), usage)?;
            let (path, mode, mut volume) = match parts[..] {
                [path, mode] => {
                    let base = self.settings.volume_dir.trim_end_matches('/');
                    (path, mode, json!({ "hostPath": format!("{base}/{owner}") }))
                }
                [name, path, mode, "dvdi", driver] => {
                    let name = format!("{}-{name}", self.settings.name);
                    let external = match self.node.role {
                        Role::App => json!({ "name": name, "provider": "dvdi",
                            "options": { "dvdi/driver": driver } }),
                        _ => json!({ "name": name, "provider": driver }),
                    };
                    (path, mode, json!({ "external": external }))
                }
                _ => return Err(field.error(usage)),
            };
            let mode = mode.to_ascii_uppercase();
            field.ensure(mode == "RW" || mode == "RO", usage)?;
            if volumes.iter().any(|it| it["containerPath"] == path) {
                let message = format!("{path} is mounted twice, which Docker refuses; remove one");
                warnings.push(field.error(message));
            }
            volume["containerPath"] = path.into();
            volume["mode"] = mode.into();
            volumes.push(volume);
        }
        Ok(volumes)
    }
}

fn set(object: &mut Value, key: &str, value: Option<impl Into<Value>>) {
    if let Some(value) = value {
        object[key] = value.into();
    }
}

/// Reads a map of strings. A list becomes its items, separated by commas.
fn text_map(map: &Field<'_>, warnings: &mut Vec<Diagnostic>) -> Result<Map<String, Value>> {
    let mut texts = Map::new();
    for (key, value) in map.entries()? {
        let text = match value.node.kind {
            Kind::Empty | Kind::Null(_) => {
                let message = "expected NAME: VALUE, with a space after the colon";
                value.ensure(!key.contains([':', '=']), message)?;
                warnings.push(value.error("has no value and is left out"));
                continue;
            }
            Kind::List(_) => value.texts()?.join(","),
            _ => value.text()?.to_owned(),
        };
        texts.insert(key.to_owned(), text.into());
    }
    Ok(texts)
}
