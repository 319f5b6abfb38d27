//! The task specification that is built from the options of `tepui run` and matched against offers.

use super::{
    files,
    options::{PortSpec, RunOptions},
};
use crate::{
    containerizer::Containerizer, exit_code::FailureKind, pending_reason::TaskRequirements,
    session::terminal,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use std::ops::RangeInclusive;
use tepui_framework_machine::gang;
use tepui_operator_api::{Api, list};
use tepui_scheduler_api::{task, v1};
use tepui_workload::constraint::ConstraintTracker;
use tepui_workload::demand::WorkloadDemand;
use tepui_workload::hardware::{CORES, HardwareNeeds, cpus_of_cores};
use tepui_workload::offers::{ENGINE_DOWN_ATTRIBUTE, NETWORKS_DOWN_ATTRIBUTE, lacks_network};
use tepui_workload::runtimes::{
    AgentRuntimes, EngineObstacle, RUNTIMES_ATTRIBUTE, RuntimeNeed, find_engine_setting,
};

/// The ports that an agent manages unless its `--resources` lists others.
const DEFAULT_AGENT_PORTS: RangeInclusive<u16> = 31000..=32000;

/// Validated description of the task to launch.
#[derive(Debug)]
pub(super) struct TaskSpec {
    command: v1::CommandInfo,
    container: Option<v1::ContainerInfo>,
    cpus: f64,
    mem: f64,
    gpus: f64,
    hardware: HardwareNeeds,
    /// The constraints of `hardware`.
    gpu_kind: ConstraintTracker,
    ports: Vec<PortSpec>,
    network: Option<String>,
    attributes: Vec<(String, String)>,
}

impl TaskSpec {
    /// Validates the options and builds the task specification.
    ///
    /// # Errors
    /// The options are unsupported or conflict with each other.
    pub(super) fn from_options(options: &RunOptions) -> Result<TaskSpec> {
        let is_process = options.image.is_none() || options.containerizer == Containerizer::Mesos;
        let has_port_mapping = options.ports.iter().any(|it| it.host_port.is_some());
        ensure!(
            !(is_process && has_port_mapping),
            FailureKind::Usage.error(
                "--publish: HOST_PORT:PORT mappings require a Docker image on the Docker engine; use --publish PORT \
                 for a process"
            )
        );
        let has_named_volume = options.volumes.iter().any(|it| !it.source.starts_with('/'));
        ensure!(
            !(is_process && has_named_volume),
            FailureKind::Usage.error(
                "--volume: named volumes require a Docker image on the Docker engine; use /HOST_DIR:PATH for a process"
            )
        );
        if !is_process && !options.user.is_empty() {
            eprintln!(
                "tepui: warning: --user: a Docker container runs as its image's user, and {0} only \
                 owns the sandbox; add --containerizer mesos to run as {0}",
                options.user
            );
        }
        let mut ports = options.ports.clone();
        if is_process {
            // A process listens directly on the host port.
            for port in &mut ports {
                port.host_port = Some(port.container_port.into()).filter(|it| *it > 0);
            }
        }
        if options.is_gang() {
            // A gang publishes no ports of its own.
            ports = vec![PortSpec::default(); gang::port_count(options.mpi)];
        }
        let files = files::read_volumes(options);
        let files = files.context(FailureKind::Usage.with_message("--file"))?;
        let hardware = HardwareNeeds {
            cores: options.cores,
            ..options.gpu_kind.needs()
        };
        if let Some((field, problem)) = hardware.problems(options.gpus.into()).pop() {
            return Err(FailureKind::Usage.error(format!("{field}: {problem}")));
        }
        Ok(TaskSpec {
            command: build_command(options)?,
            container: build_container(options, files),
            cpus: hardware.cpus(options.cpus),
            gpu_kind: ConstraintTracker::new(&hardware.constraints().collect::<Vec<_>>())?,
            hardware,
            mem: options.mem,
            gpus: options.gpus.into(),
            ports,
            network: options.network.clone(),
            attributes: options.attributes.clone(),
        })
    }

    /// Returns the requirements used to explain why the task is pending.
    pub(super) fn requirements(&self, options: &RunOptions) -> TaskRequirements {
        TaskRequirements {
            cpus: options.cpus,
            mem: options.mem,
            attributes: self.attributes.clone(),
        }
    }

    /// Returns what one task needs of a new node, for the cluster autoscaler.
    pub(super) fn demand(&self, options: &RunOptions, name: &str) -> WorkloadDemand {
        let ports = self.ports.iter().map(|it| it.host_port.unwrap_or(0));
        let ports = ports.filter_map(|it| u16::try_from(it).ok());
        let constraints = self.attributes.iter().map(|(attribute, value)| {
            // Constraints compare numbers in their shortest form.
            let number = value.parse::<f64>().ok().filter(|it| it.is_finite());
            let value = number.map_or_else(|| value.clone(), |it| it.to_string());
            vec![attribute.clone(), "CLUSTER".to_owned(), value]
        });
        let of_gpus = self.hardware.constraints();
        let of_gpus = of_gpus.map(|constraint| constraint.parts().map(str::to_owned).collect());
        let cores = self.hardware.cores;
        WorkloadDemand {
            name: name.to_owned(),
            role: options.role.clone(),
            cpus: self.cpus,
            mem: self.mem,
            gpus: self.gpus,
            // A port that an agent does not manage is assumed to be free, as in `fits`.
            ports: ports
                .filter(|it| *it == 0 || DEFAULT_AGENT_PORTS.contains(it))
                .collect(),
            constraints: constraints.chain(of_gpus).collect(),
            scalars: cores
                .map(|count| (CORES.to_owned(), count.into()))
                .into_iter()
                .collect(),
            is_gang: options.is_gang(),
            ..WorkloadDemand::default()
        }
    }

    /// Returns whether a requested host port is missing from the offer. If so, [`Self::fits`] needs
    /// the agent's port ranges.
    pub(super) fn needs_agent_port_ranges(&self, offer: &v1::Offer) -> bool {
        let mut ports = self.ports.iter().filter_map(|it| it.host_port);
        ports.any(|it| task::take_port(&offer.resources, Some(it), &[]).is_none())
    }

    /// Returns what the task needs to run its image.
    pub(super) fn runtime_need(&self) -> RuntimeNeed {
        let container = self.container.as_ref();
        container.map_or(RuntimeNeed::Nothing, RuntimeNeed::of)
    }

    fn engine_obstacle(&self, offer: &v1::Offer) -> Option<EngineObstacle> {
        let runtimes = AgentRuntimes::from_name(text_attribute(offer, RUNTIMES_ATTRIBUTE));
        let is_down = text_attribute(offer, ENGINE_DOWN_ATTRIBUTE).is_some();
        self.runtime_need().obstacle(runtimes, is_down)
    }

    /// Says why the offer's agent cannot run the task's image, or that it has other GPUs.
    pub(super) fn describe_obstacle(&self, offer: &v1::Offer) -> Option<String> {
        let host = &offer.hostname;
        if self.gpu_kind.first_violated(&offer.into()).is_some() {
            return Some(format!(
                "{host} has no such GPU; see `tepui explain --gpus`"
            ));
        }
        Some(match self.engine_obstacle(offer)? {
            EngineObstacle::Down => format!("the Docker engine of {host} does not answer"),
            EngineObstacle::Absent => {
                let setting = find_engine_setting(self.container.as_ref()?)?;
                format!("{setting} needs the Docker engine, and {host} has none")
            }
        })
    }

    /// Returns whether one task fits in the offer.
    ///
    /// A host port within `agent_port_ranges` must be in the offer. Any other port is not managed
    /// by the agent and is assumed to be free.
    pub(super) fn fits(&self, offer: &v1::Offer, agent_port_ranges: &[(u64, u64)]) -> bool {
        let has = |name, required| task::amount(&offer.resources, name) >= required;
        let networks_down = text_attribute(offer, NETWORKS_DOWN_ATTRIBUTE);
        has("cpus", self.cpus_on(offer))
            && has(CORES, self.hardware.cores.unwrap_or(0).into())
            && (self.gpus == 0.0 || self.gpu_kind.first_violated(&offer.into()).is_none())
            && self.engine_obstacle(offer).is_none()
            && !lacks_network(networks_down, self.network.as_slice())
            && has("mem", self.mem)
            && has("gpus", self.gpus)
            && self.attributes.iter().all(|(name, value)| {
                let mut named = offer.attributes.iter().filter(|it| it.name == *name);
                named.any(|it| attribute_matches(it, value))
                    || name == "hostname" && is_of_host(offer, value)
            })
            && self
                .take_ports(offer)
                .into_iter()
                .zip(&self.ports)
                .all(|(taken, port)| {
                    let is_managed = |it: u64| {
                        agent_port_ranges
                            .iter()
                            .any(|(first, last)| (*first..=*last).contains(&it))
                    };
                    taken.is_some() || port.host_port.is_some_and(|it| !is_managed(it))
                })
    }

    /// Returns the CPUs that a task takes from an offer, which has the hyperthreads of its cores.
    fn cpus_on(&self, offer: &v1::Offer) -> f64 {
        match self.hardware.scalars().get(CORES) {
            Some(cores) => cpus_of_cores(*cores, &offer.into()).as_f64(),
            None => self.cpus,
        }
    }

    /// Returns the port and resource taken from the offer for each requested port, or `None` if it
    /// is not offered.
    fn take_ports(&self, offer: &v1::Offer) -> Vec<Option<(u64, v1::Resource)>> {
        let mut taken: Vec<u64> = self.ports.iter().filter_map(|it| it.host_port).collect();
        let ports = self.ports.iter().map(|port| {
            let port_resource = task::take_port(&offer.resources, port.host_port, &taken)?;
            taken.push(port_resource.0);
            Some(port_resource)
        });
        ports.collect()
    }

    /// Returns the ports that a gang's member takes from an offer that fits.
    pub(super) fn gang_ports(&self, offer: &v1::Offer) -> Vec<u16> {
        let ports = self.take_ports(offer).into_iter();
        ports.filter_map(|it| it?.0.try_into().ok()).collect()
    }

    /// Builds a task for an offer that fits. Also returns its ports as (container port, host port)
    /// pairs.
    pub(super) fn build_task(
        &self,
        options: &RunOptions,
        id: &str,
        offer: &v1::Offer,
    ) -> (v1::TaskInfo, Vec<(u32, u64)>) {
        let mut task = task::task(
            id,
            offer,
            self.cpus_on(offer),
            self.mem,
            self.command.clone(),
        );
        if let Some(cores) = self.hardware.cores {
            task.resources
                .extend(task::take(&offer.resources, CORES, cores.into()));
        }
        task.container = self.container.clone();
        if self.gpus > 0.0 {
            task.resources
                .extend(task::take(&offer.resources, "gpus", self.gpus));
        }
        if let Some(name) = &options.name {
            task.name.clone_from(name);
        }
        let mut port_pairs = Vec::new();
        let mut variables = Vec::new();
        let taken = self.take_ports(offer).into_iter();
        for (index, (port, taken)) in self.ports.iter().zip(taken).enumerate() {
            let is_offered = taken.is_some();
            let (host_port, resource) = match taken {
                Some((host_port, resource)) => (host_port, Some(resource)),
                None => (port.host_port.unwrap_or_default(), None),
            };
            task.resources.extend(resource);
            if options.is_gang() {
                continue;
            }
            let docker = task.container.as_mut().and_then(|it| it.docker.as_mut());
            let container_port = match docker {
                None => {
                    variables.push(env_variable(format!("PORT{index}"), host_port.to_string()));
                    u32::try_from(host_port).unwrap_or_default()
                }
                Some(docker) => {
                    publish_port(docker, port, host_port, is_offered);
                    port.container_port
                }
            };
            port_pairs.push((container_port, host_port));
        }
        if !variables.is_empty() {
            let command = task.command.get_or_insert_default();
            command
                .environment
                .get_or_insert_default()
                .variables
                .extend(variables);
        }
        (task, port_pairs)
    }
}

/// Maps a host port to a container port: as a Mesos port mapping if the port was offered, otherwise
/// as a Docker `publish` parameter.
fn publish_port(
    docker: &mut v1::container_info::DockerInfo,
    port: &PortSpec,
    host_port: u64,
    is_offered: bool,
) {
    if is_offered {
        docker
            .port_mappings
            .push(v1::container_info::docker_info::PortMapping {
                host_port: u32::try_from(host_port).unwrap_or_default(),
                container_port: port.container_port,
                protocol: port.protocol.clone(),
            });
        return;
    }
    let protocol = port.protocol.as_deref().unwrap_or("tcp");
    docker.parameters.push(v1::Parameter {
        key: "publish".to_owned(),
        value: format!("{host_port}:{}/{protocol}", port.container_port),
    });
}

fn text_attribute<'a>(offer: &'a v1::Offer, name: &str) -> Option<&'a str> {
    let attribute = offer
        .attributes
        .iter()
        .find(|attribute| attribute.name == name)?;
    Some(&attribute.text.as_ref()?.value)
}

fn env_variable(name: String, value: String) -> v1::environment::Variable {
    v1::environment::Variable {
        name,
        value: Some(value),
        ..Default::default()
    }
}

fn build_command(options: &RunOptions) -> Result<v1::CommandInfo> {
    let mut command = match (&options.image, options.command.as_slice()) {
        // Run the image's default command.
        (Some(_), []) => v1::CommandInfo {
            shell: Some(false),
            ..Default::default()
        },
        // Without `value`, the arguments follow the image's entry point, as in Docker.
        (Some(_), args) if options.containerizer == Containerizer::Mesos => v1::CommandInfo {
            shell: Some(false),
            arguments: args.to_vec(),
            ..Default::default()
        },
        (Some(_), args) => v1::CommandInfo {
            shell: Some(false),
            value: args.first().cloned(),
            // For Docker, `value` is the program and `arguments` does not repeat it.
            arguments: args[1..].to_vec(),
            ..Default::default()
        },
        (None, args) => task::argv(args),
    };
    // In a team's role, the framework's user does not count.
    command.user = Some(options.user.clone()).filter(|it| !it.is_empty());
    let mut variables = Vec::new();
    for env_arg in &options.environment {
        let (name, value) = crate::env_vars::parse_env_var(env_arg)?;
        variables.push(env_variable(name, value));
    }
    if options.tty && !variables.iter().any(|it| it.name == "TERM") {
        variables.push(env_variable("TERM".to_owned(), terminal::TERM.to_owned()));
    }
    if !variables.is_empty() {
        command.environment = Some(v1::Environment { variables });
    }
    Ok(command)
}

fn mesos_container(name: &str) -> v1::ContainerInfo {
    let image = v1::Image {
        r#type: v1::image::Type::Docker as i32,
        docker: Some(v1::image::Docker {
            name: name.to_owned(),
            ..Default::default()
        }),
        ..Default::default()
    };
    v1::ContainerInfo {
        r#type: v1::container_info::Type::Mesos as i32,
        mesos: Some(v1::container_info::MesosInfo { image: Some(image) }),
        ..Default::default()
    }
}

fn build_container(options: &RunOptions, files: Vec<v1::Volume>) -> Option<v1::ContainerInfo> {
    let mut container = match &options.image {
        Some(image) if options.containerizer == Containerizer::Mesos => mesos_container(image),
        Some(image) => task::docker(image),
        None if options.volumes.is_empty()
            && files.is_empty()
            && !options.tty
            && options.network.is_none() =>
        {
            return None;
        }
        None => v1::ContainerInfo {
            r#type: v1::container_info::Type::Mesos as i32,
            ..Default::default()
        },
    };
    if let Some(docker) = container
        .docker
        .as_mut()
        .filter(|_| !options.ports.is_empty())
    {
        docker.network = Some(v1::container_info::docker_info::Network::Bridge as i32);
    }
    if options.network.is_some() {
        container.network_infos = vec![v1::NetworkInfo {
            name: options.network.clone(),
            ..Default::default()
        }];
        if let Some(docker) = &mut container.docker {
            docker.set_network(v1::container_info::docker_info::Network::User);
        }
    }
    let volumes = options.volumes.iter().map(|it| {
        let mode = if it.is_read_only {
            v1::volume::Mode::Ro
        } else {
            v1::volume::Mode::Rw
        };
        let mut volume = v1::Volume {
            mode: mode as i32,
            container_path: it.path.clone(),
            ..Default::default()
        };
        if it.source.starts_with('/') {
            volume.host_path = Some(it.source.clone());
            return volume;
        }
        volume.source = Some(v1::volume::Source {
            r#type: Some(v1::volume::source::Type::DockerVolume as i32),
            docker_volume: Some(v1::volume::source::DockerVolume {
                name: it.source.clone(),
                ..Default::default()
            }),
            ..Default::default()
        });
        volume
    });
    container.volumes = volumes.chain(files).collect();
    container.tty_info = options.tty.then(|| {
        let (rows, columns) = terminal::dimensions();
        let size = v1::tty_info::WindowSize {
            rows: rows.into(),
            columns: columns.into(),
        };
        // On an old Docker engine, an agent accepts an initial size only for a task with input.
        // Attaching sets the size too.
        let is_accepted = options.interactive || options.image.is_none();
        v1::TtyInfo {
            window_size: is_accepted.then_some(size),
        }
    });
    Some(container)
}

/// Returns whether `host` is the hostname of the offer's agent, or the name of its host.
fn is_of_host(offer: &v1::Offer, host: &str) -> bool {
    let agent = tepui_workload::constraint::AgentFields::from(offer);
    offer.hostname == host || agent.display_name() == host
}

/// Returns whether an attribute equals `value` or, for ranges and sets, contains it.
fn attribute_matches(attribute: &v1::Attribute, value: &str) -> bool {
    let number = value.parse::<f64>().ok();
    let range =
        |it: &v1::value::Range| number.is_some_and(|n| n >= it.begin as f64 && n <= it.end as f64);
    attribute.text.as_ref().is_some_and(|it| it.value == value)
        || attribute
            .scalar
            .as_ref()
            .is_some_and(|it| Some(it.value) == number)
        || attribute
            .ranges
            .as_ref()
            .is_some_and(|it| it.range.iter().any(range))
        || attribute
            .set
            .as_ref()
            .is_some_and(|it| it.item.iter().any(|it| it == value))
}

/// Returns the port ranges that an agent manages as resources, allocated or not.
pub(super) async fn fetch_agent_port_ranges(api: &Api, agent: &str) -> Result<Vec<(u64, u64)>> {
    let agents = api.master("/slaves", &[("slave_id", agent)]).await?;
    let ports = list(agents, "slaves")?
        .into_iter()
        .next()
        .unwrap_or_default();
    Ok(parse_ranges(&ports["resources"]["ports"]))
}

/// Parses ranges such as `[31000-31999, 8080-8080]`.
fn parse_ranges(input: &Value) -> Vec<(u64, u64)> {
    let input = input.as_str().unwrap_or_default();
    let ranges = input
        .trim_matches(['[', ']'])
        .split(',')
        .filter_map(|range| {
            let (first, last) = range.trim().split_once('-')?;
            Some((first.parse().ok()?, last.parse().ok()?))
        });
    ranges.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser as _;

    #[derive(clap::Parser)]
    struct TestCli {
        #[command(flatten)]
        options: RunOptions,
    }

    fn parse_spec(line: &str) -> Result<(RunOptions, TaskSpec)> {
        let line = TestCli::try_parse_from(std::iter::once("run").chain(line.split(' ')))?;
        let spec = TaskSpec::from_options(&line.options)?;
        Ok((line.options, spec))
    }

    fn offer() -> v1::Offer {
        v1::Offer {
            resources: vec![
                task::scalar("cpus", 2.0),
                task::scalar("mem", 1024.0),
                task::ports(31000, 31009),
            ],
            attributes: vec![v1::Attribute {
                name: "rack".into(),
                r#type: v1::value::Type::Text as i32,
                text: Some(v1::value::Text { value: "b".into() }),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    #[test]
    fn publishes_offered_and_unmanaged_ports() -> Result<()> {
        let (options, spec) = parse_spec("-p 8080:80 -p 81 -p 31000:53/udp web")?;
        assert!(spec.needs_agent_port_ranges(&offer()));
        assert!(spec.fits(&offer(), &[(31000, 31009)]));
        // Port 8080 is managed by the agent but not offered, so it is in use.
        assert!(!spec.fits(&offer(), &[(8000, 8999)]));
        let (task, port_pairs) = spec.build_task(&options, "a", &offer());
        assert_eq!(port_pairs, [(80, 8080), (81, 31001), (53, 31000)]);
        let port_resources: Vec<_> = task
            .resources
            .iter()
            .filter(|it| it.name == "ports")
            .collect();
        assert_eq!(
            port_resources,
            [&task::ports(31001, 31001), &task::ports(31000, 31000)]
        );
        let docker = task.container.unwrap().docker.unwrap();
        assert_eq!(docker.parameters[0].value, "8080:80/tcp");
        assert_eq!(docker.port_mappings.len(), 2);
        assert_eq!(docker.port_mappings[1].protocol.as_deref(), Some("udp"));
        Ok(())
    }

    #[test]
    fn processes_get_port_variables() -> Result<()> {
        let (options, spec) = parse_spec("-p 0 -p 31000 -- serve")?;
        let (task, port_pairs) = spec.build_task(&options, "a", &offer());
        assert_eq!(port_pairs, [(31001, 31001), (31000, 31000)]);
        let environment = task.command.unwrap().environment.unwrap();
        let variables = environment
            .variables
            .iter()
            .map(|it| (it.name.as_str(), it.value()));
        assert_eq!(
            variables.collect::<Vec<_>>(),
            [("PORT0", "31001"), ("PORT1", "31000")]
        );
        Ok(())
    }

    #[test]
    fn offer_must_match_attributes_and_resources() -> Result<()> {
        for (line, expected) in [
            ("--attribute rack=b web", true),
            ("--attribute rack=c web", false),
            ("--attribute rack=b --attribute disk=ssd web", false),
            ("--cpus 3 web", false),
            ("-m 2G web", false),
        ] {
            assert_eq!(parse_spec(line)?.1.fits(&offer(), &[]), expected, "{line}");
        }
        Ok(())
    }

    #[test]
    fn volumes_are_host_paths_or_docker_volumes() -> Result<()> {
        let (_, spec) = parse_spec("-v /data:/in:ro -v cache:/out web")?;
        let volumes = spec.container.unwrap().volumes;
        assert_eq!(volumes[0].host_path.as_deref(), Some("/data"));
        assert_eq!(volumes[0].mode, v1::volume::Mode::Ro as i32);
        let source = volumes[1].source.clone().unwrap();
        assert_eq!(source.docker_volume.unwrap().name, "cache");
        for line in [
            "-v /data web",
            "-v /a:b web",
            "-v a:/b -- true",
            "-p 1:2 -- true",
            "-p x web",
        ] {
            assert!(parse_spec(line).is_err(), "{line}");
        }
        Ok(())
    }

    #[test]
    fn demand_has_managed_ports_and_attributes() -> Result<()> {
        let line = "-p 8080:80 -p 81 -p 31000:82 --attribute rack=b --attribute cores=8.0 web";
        let (options, spec) = parse_spec(line)?;
        let demand = spec.demand(&options, "a");
        assert_eq!(demand.ports, [0, 31000]);
        let expected = [["rack", "CLUSTER", "b"], ["cores", "CLUSTER", "8"]];
        assert_eq!(demand.constraints, expected);
        Ok(())
    }

    #[test]
    fn parses_port_ranges() {
        let input = Value::from("[31000-31999, 8080-8080]");
        assert_eq!(parse_ranges(&input), [(31000, 31999), (8080, 8080)]);
        assert_eq!(parse_ranges(&Value::Null), []);
    }
}
