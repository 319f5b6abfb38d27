//! One look at a task: what its description asks for, by network or by a command inside.

use super::{
    checkpoint::Keeper,
    rate_limit::Pace,
    probe::Finding,
    network::{Answer, Target, is_ipv6},
};
use crate::{
    containerizer::{Handle, Inner},
    event::{ContainerEvent, Exit, Started},
    messages,
};
use std::{net::IpAddr, time::Duration};
use tepui_model::{
    probes::{self, probe, probe_status},
    wire,
};

/// Looks at one container, and keeps what the next agent has to know.
pub(super) struct Looker<'a> {
    pub inner: &'a Inner,
    pub handle: &'a Handle,
    pub started: &'a Started,
    pub keeper: &'a Keeper,
    pub pace: Pace,
}

impl Looker<'_> {
    /// Tells what a look has found, in its turn.
    pub async fn tell(&self, event: ContainerEvent) {
        self.pace.turn().await;
        self.keeper.flush();
        self.inner.emit(event).await;
    }

    /// A health check of Mesos; an error says why it failed.
    pub async fn health(
        &self,
        check: &wire::HealthCheck,
        timeout: Option<Duration>,
    ) -> Result<(), String> {
        // The master infers a missing type; agents take what is there.
        if let Some(http) = &check.http {
            let target = Target::http(
                http.port,
                is_ipv6(http.protocol),
                http.scheme.as_deref().unwrap_or("http"),
                http.path.as_deref().unwrap_or_default(),
            )?;
            return match target.look(self.started.pid, timeout).await?.status {
                200..=399 => Ok(()),
                status => Err(format!("HTTP health check: the task answered {status}")),
            };
        }
        if let Some(tcp) = &check.tcp {
            let target = Target::tcp(tcp.port, is_ipv6(tcp.protocol))?;
            return target.look(self.started.pid, timeout).await.map(|_| ());
        }
        let command = check
            .command
            .as_ref()
            .ok_or("health_check has none of command, http and tcp")?;
        match self.inner.exec(self.handle, command, timeout).await? {
            Exit::Code(0) => Ok(()),
            exit => Err(format!("Command health check {}", messages::exit(exit, false))),
        }
    }

    /// A check of Mesos: its result as a message; a check that itself failed leaves the inner
    /// message empty.
    pub async fn check(
        &self,
        check: &wire::CheckInfo,
        timeout: Option<Duration>,
    ) -> wire::CheckStatusInfo {
        use wire::check_info::Type;
        use wire::check_status_info::{Command, Http, Tcp};
        let mut status = wire::CheckStatusInfo::default();
        let look = async |target: Result<Target, String>| -> Result<Answer, String> {
            target?.look(self.started.pid, timeout).await
        };
        if let Some(http) = &check.http {
            status.r#type = Some(Type::Http as i32);
            let path = http.path.as_deref().unwrap_or_default();
            let answer = look(Target::http(http.port, false, "http", path)).await;
            status.http = Some(Http {
                status_code: answer.ok().map(|it| it.status),
            });
        } else if let Some(tcp) = &check.tcp {
            status.r#type = Some(Type::Tcp as i32);
            let answer = look(Target::tcp(tcp.port, false)).await;
            status.tcp = Some(Tcp {
                succeeded: Some(answer.is_ok()),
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

    /// A probe.
    pub async fn probe(&self, probe: &probes::Probe, timeout: Option<Duration>) -> Finding {
        let found = if let Some(http) = &probe.http {
            self.ask(http, timeout).await
        } else if let Some(tcp) = &probe.tcp {
            self.connect(tcp, timeout).await
        } else if let Some(command) = &probe.command {
            self.execute(command, timeout).await
        } else {
            Err("it has none of command, http and tcp".to_owned())
        };
        found.unwrap_or_else(|message| Finding {
            success: Some(false),
            message,
            ..Finding::default()
        })
    }

    async fn ask(&self, http: &probe::Http, timeout: Option<Duration>) -> Result<Finding, String> {
        let scheme = if http.tls() { "https" } else { "http" };
        let target = Target::http(http.port, http.ipv6(), scheme, http.path())?
            .answered(http.follow_redirects(), http.body_bytes() as usize)
            .or_at(self.addresses().await);
        let answer = target.look(self.started.pid, timeout).await?;
        let success = match answer.status {
            100..=199 if http.ignore_informational() => None,
            status if http.success_statuses.is_empty() => Some((200..=399).contains(&status)),
            status => Some(http.success_statuses.contains(&status)),
        };
        Ok(Finding {
            success,
            message: format!("the task answered {}", answer.status),
            http: Some(probe_status::Http {
                status_code: answer.status,
                content_type: answer.content_type,
                body: (http.body_bytes() > 0).then(|| answer.body.into()),
            }),
            exit_code: None,
        })
    }

    async fn connect(
        &self,
        tcp: &probe::Tcp,
        timeout: Option<Duration>,
    ) -> Result<Finding, String> {
        let target = Target::tcp(tcp.port, tcp.ipv6())?.or_at(self.addresses().await);
        target.look(self.started.pid, timeout).await?;
        Ok(Finding {
            success: Some(true),
            ..Finding::default()
        })
    }

    async fn execute(
        &self,
        command: &probe::Command,
        timeout: Option<Duration>,
    ) -> Result<Finding, String> {
        let command = wire::CommandInfo {
            value: Some(command.value.clone()),
            arguments: command.arguments.clone(),
            shell: command.shell,
            ..Default::default()
        };
        let exit = self.inner.exec(self.handle, &command, timeout).await?;
        Ok(Finding {
            success: Some(exit == Exit::Code(0)),
            message: format!("the command {}", messages::exit(exit, false)),
            http: None,
            exit_code: exit_code(exit),
        })
    }

    /// By which others reach the task: its own addresses, or the machine's name.
    async fn addresses(&self) -> Vec<IpAddr> {
        if self.started.ip_addresses.is_empty() {
            return self.inner.host_addresses().await;
        }
        let all = self.started.ip_addresses.iter();
        all.filter_map(|it| it.parse().ok()).collect()
    }
}

/// As a shell tells it.
fn exit_code(exit: Exit) -> Option<i32> {
    match exit {
        Exit::Code(code) => Some(code),
        Exit::Signal(number) => Some(128 + number),
        Exit::Unknown => None,
    }
}
