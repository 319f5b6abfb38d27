//! Executes a single health check, check or probe, over the network or as a command inside the
//! container.

use super::{
    checkpoint::CheckCheckpointer,
    network::{CheckTarget, is_ipv6},
    probe::ProbeOutcome,
    rate_limit::CheckRateLimiter,
    request::CheckResponse,
};
use crate::{
    containerizer::{ContainerHandle, ContainerizerInner},
    event::{ContainerEvent, Exit, StartedContainer},
    messages,
};
use std::{
    net::IpAddr,
    time::{Duration, Instant},
};
use tepui_model::{
    probe_address::{self, ProbeAddress},
    probes::{self, probe, probe_status},
    wire,
};

/// Runs the checks of one container and checkpoints their state.
pub(super) struct CheckRunner<'a> {
    pub inner: &'a ContainerizerInner,
    pub handle: &'a ContainerHandle,
    pub started: &'a StartedContainer,
    pub checkpointer: &'a CheckCheckpointer,
    pub rate_limiter: CheckRateLimiter,
}

impl CheckRunner<'_> {
    /// Emits a check event, after waiting for the rate limiter and flushing the checkpoint.
    pub async fn emit(&self, event: ContainerEvent) {
        self.rate_limiter.acquire().await;
        self.checkpointer.flush();
        self.inner.emit(event).await;
    }

    /// Returns whether the Docker engine may have caused a failure of a check that depends on it,
    /// and that began at `start`. Such a failure says nothing about the task.
    pub async fn is_engine_at_fault(&self, start: Instant) -> bool {
        self.inner.had_engine_outage(&self.handle.spec, start).await
    }

    /// Returns whether a probe depends on the Docker engine, which runs commands in containers and
    /// whose proxy serves mapped ports.
    pub fn needs_engine(&self, probe: &probes::Probe) -> bool {
        match self.probe_address(&probe.name) {
            _ if probe.command.is_some() => true,
            Ok(Some(ProbeAddress::Agent(port))) => self.mapped_port(port).is_some(),
            _ => false,
        }
    }

    /// Runs a Mesos health check once. The error is the reason for the failure.
    pub async fn run_health_check(
        &self,
        check: &wire::HealthCheck,
        timeout: Option<Duration>,
    ) -> Result<(), String> {
        let _thawed = self.handle.checks_gate.read().await;
        // The master infers a missing type; the agent goes by which field is set.
        if let Some(http) = &check.http {
            let target = CheckTarget::http(
                http.port,
                is_ipv6(http.protocol),
                http.scheme.as_deref().unwrap_or("http"),
                http.path.as_deref().unwrap_or_default(),
            )?;
            return match target.run(self.started.pid, timeout).await?.status {
                200..=399 => Ok(()),
                status => Err(format!(
                    "HTTP health check: the task responded with status {status}"
                )),
            };
        }
        if let Some(tcp) = &check.tcp {
            let target = CheckTarget::tcp(tcp.port, is_ipv6(tcp.protocol))?;
            return target.run(self.started.pid, timeout).await.map(|_| ());
        }
        let command = check
            .command
            .as_ref()
            .ok_or("health_check must specify one of command, http or tcp")?;
        match self.inner.exec(self.handle, command, timeout).await? {
            Exit::Code(0) => Ok(()),
            exit => Err(format!(
                "Command health check {}",
                messages::format_exit(exit, false)
            )),
        }
    }

    /// Runs a Mesos check once and returns its status. If the check itself could not be performed,
    /// the nested message is left empty.
    pub async fn run_check(
        &self,
        check: &wire::CheckInfo,
        timeout: Option<Duration>,
    ) -> wire::CheckStatusInfo {
        use wire::check_info::Type;
        use wire::check_status_info::{Command, Http, Tcp};
        let _thawed = self.handle.checks_gate.read().await;
        let mut status = wire::CheckStatusInfo::default();
        let run = async |target: Result<CheckTarget, String>| -> Result<CheckResponse, String> {
            target?.run(self.started.pid, timeout).await
        };
        if let Some(http) = &check.http {
            status.r#type = Some(Type::Http as i32);
            let path = http.path.as_deref().unwrap_or_default();
            let response = run(CheckTarget::http(http.port, false, "http", path)).await;
            status.http = Some(Http {
                status_code: response.ok().map(|it| it.status),
            });
        } else if let Some(tcp) = &check.tcp {
            status.r#type = Some(Type::Tcp as i32);
            let response = run(CheckTarget::tcp(tcp.port, false)).await;
            status.tcp = Some(Tcp {
                succeeded: Some(response.is_ok()),
            });
        } else if let Some(command) = &check.command {
            status.r#type = Some(Type::Command as i32);
            let exit = self.inner.exec(self.handle, &command.command, timeout);
            status.command = Some(Command {
                exit_code: exit.await.ok().and_then(exit_code),
            });
        }
        status
    }

    /// Runs a probe once.
    pub async fn run_probe(
        &self,
        probe: &probes::Probe,
        timeout: Option<Duration>,
    ) -> ProbeOutcome {
        let _thawed = self.handle.checks_gate.read().await;
        let result = if let Some(http) = &probe.http {
            self.probe_http(&probe.name, http, timeout).await
        } else if let Some(tcp) = &probe.tcp {
            self.probe_tcp(&probe.name, tcp, timeout).await
        } else if let Some(command) = &probe.command {
            self.probe_command(command, timeout).await
        } else {
            Err("the probe must specify one of command, http or tcp".to_owned())
        };
        result.unwrap_or_else(|message| ProbeOutcome {
            success: Some(false),
            message,
            ..ProbeOutcome::default()
        })
    }

    /// Returns the address in the label of the probe `name`, if there is one.
    fn probe_address(&self, name: &str) -> Result<Option<ProbeAddress>, String> {
        let key = probe_address::label_key(name);
        let label = self.handle.spec.labels.iter().find(|(it, _)| *it == key);
        let address = label.map(|(_, value)| value.parse()).transpose();
        address.map_err(|error| format!("label '{key}': {error}"))
    }

    /// Returns the port of the task's own network to which a TCP port of the host is mapped.
    fn mapped_port(&self, host_port: u16) -> Option<u16> {
        let owner = self.inner.network_owner(&self.handle.spec).ok()??;
        let container = owner.container.as_ref()?;
        let docker = container.docker.iter().flat_map(|it| &it.port_mappings);
        let docker = docker.map(|it| (it.host_port, it.container_port, it.protocol()));
        let networks = container.network_infos.iter();
        let networks = networks.flat_map(|it| &it.port_mappings);
        let networks = networks.map(|it| (it.host_port, it.container_port, it.protocol()));
        let (_, port, _) = docker.chain(networks).find(|(host, _, protocol)| {
            *host == u32::from(host_port) && !protocol.eq_ignore_ascii_case("udp")
        })?;
        let has_own_address = !self.started.ip_addresses.is_empty();
        port.try_into().ok().filter(|_| has_own_address)
    }

    /// Runs a network probe at `address`, or else at its own port inside the task's network.
    async fn run_network_probe(
        &self,
        address: Option<ProbeAddress>,
        target: CheckTarget,
        timeout: Option<Duration>,
    ) -> Result<CheckResponse, String> {
        let target = match address {
            None => target.with_fallback_hosts(self.task_addresses().await),
            // The connection is made inside the task's network, because the host has no route to
            // the containers of an overlay or macvlan network.
            Some(ProbeAddress::Task(port)) => target.at(self.task_addresses().await, port),
            Some(ProbeAddress::Agent(port)) => {
                let target = target.at(self.inner.host_addresses().await, port);
                let host_name = self.inner.host_name();
                return target.run_on_host(host_name, timeout).await;
            }
        };
        target.run(self.started.pid, timeout).await
    }

    async fn probe_http(
        &self,
        name: &str,
        http: &probe::Http,
        timeout: Option<Duration>,
    ) -> Result<ProbeOutcome, String> {
        let scheme = if http.tls() { "https" } else { "http" };
        let target = CheckTarget::http(http.port, http.ipv6(), scheme, http.path())?
            .with_http_options(http.follow_redirects(), http.body_bytes() as usize);
        let address = self.probe_address(name)?;
        let response = self.run_network_probe(address, target, timeout).await?;
        let success = match response.status {
            100..=199 if http.ignore_informational() => None,
            status if http.success_statuses.is_empty() => Some((200..=399).contains(&status)),
            status => Some(http.success_statuses.contains(&status)),
        };
        Ok(ProbeOutcome {
            success,
            message: format!("the task responded with status {}", response.status),
            http: Some(probe_status::Http {
                status_code: response.status,
                content_type: response.content_type,
                body: (http.body_bytes() > 0).then(|| response.body.into()),
            }),
            exit_code: None,
        })
    }

    async fn probe_tcp(
        &self,
        name: &str,
        tcp: &probe::Tcp,
        timeout: Option<Duration>,
    ) -> Result<ProbeOutcome, String> {
        let target = CheckTarget::tcp(tcp.port, tcp.ipv6())?;
        let address = self.probe_address(name)?;
        self.run_network_probe(address, target.clone(), timeout)
            .await?;
        // Docker's userland proxy accepts a connection before it connects to the container, so a
        // mapped port is open even if the task does not listen.
        if let Some(ProbeAddress::Agent(host_port)) = address
            && let Some(port) = self.mapped_port(host_port)
        {
            let address = Some(ProbeAddress::Task(port));
            self.run_network_probe(address, target, timeout).await?;
        }
        Ok(ProbeOutcome {
            success: Some(true),
            ..ProbeOutcome::default()
        })
    }

    async fn probe_command(
        &self,
        command: &probe::Command,
        timeout: Option<Duration>,
    ) -> Result<ProbeOutcome, String> {
        let command = wire::CommandInfo {
            value: Some(command.value.clone()),
            arguments: command.arguments.clone(),
            shell: command.shell,
            ..Default::default()
        };
        let exit = self.inner.exec(self.handle, &command, timeout).await?;
        Ok(ProbeOutcome {
            success: Some(exit == Exit::Code(0)),
            message: format!("the command {}", messages::format_exit(exit, false)),
            http: None,
            exit_code: exit_code(exit),
        })
    }

    /// Returns the addresses at which clients reach the task: its own IP addresses, or else those
    /// of the host name.
    async fn task_addresses(&self) -> Vec<IpAddr> {
        if self.started.ip_addresses.is_empty() {
            return self.inner.host_addresses().await;
        }
        let addresses = self.started.ip_addresses.iter();
        addresses.filter_map(|it| it.parse().ok()).collect()
    }
}

/// Returns the exit code as a shell reports it: 128 plus the number for a signal.
fn exit_code(exit: Exit) -> Option<i32> {
    match exit {
        Exit::Code(code) => Some(code),
        Exit::Signal(number) => Some(128 + number),
        Exit::Unknown => None,
    }
}
