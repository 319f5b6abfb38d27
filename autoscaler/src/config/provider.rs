//! Validates a pool's `provider` table, and divides the task ports among nodes that share hosts.

use super::{DurationText, PoolTable};
use crate::provider::{
    AgentLauncher, CommandProvider, LocalProvider, NodeTemplate, PortSlots, Provider, SlurmProvider,
};
use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::{path::PathBuf, time::Duration};
use tepui_autoscaler_machine::Pool;
use tepui_model::Resources;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const DEFAULT_JOB_TIME: Duration = Duration::from_secs(12 * 3600);
/// The default ports of nodes that share hosts. They end below those of an ordinary agent.
const FIRST_SHARED_PORT: u16 = 21000;
const SHARED_PORTS: u64 = 10_000;
/// Flags that `agent_flags` must not contain.
const MANAGED_FLAGS: [&str; 7] = [
    "work_dir",
    "resources",
    "attributes",
    "domain",
    "default_role",
    "ephemeral",
    "recover",
];

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ProviderType {
    Command,
    Local,
    Slurm,
}

/// The fields of all types. A tagged enum would lose the line numbers of errors.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a [pools.provider] table")]
pub(super) struct ProviderTable {
    r#type: ProviderType,
    create: Option<Vec<String>>,
    delete: Option<Vec<String>>,
    list: Option<Vec<String>>,
    parameters: Option<Map<String, Value>>,
    join: Option<bool>,
    timeout: Option<DurationText>,
    work_dir: Option<PathBuf>,
    agent_flags: Option<Vec<String>>,
    program: Option<PathBuf>,
    partition: Option<String>,
    account: Option<String>,
    time: Option<DurationText>,
    sbatch_flags: Option<Vec<String>>,
}

impl ProviderTable {
    /// Returns whether several nodes may run on one host.
    pub(super) fn shares_hosts(&self) -> bool {
        let mut sbatch_flags = self.sbatch_flags.iter().flatten();
        match self.r#type {
            ProviderType::Command => false,
            ProviderType::Local => true,
            ProviderType::Slurm => !sbatch_flags.any(|it| it == "--exclusive"),
        }
    }

    pub(super) fn build(
        mut self,
        template: NodeTemplate,
        pool: &Pool,
        ports: Option<PortSlots>,
    ) -> Result<Provider> {
        self.reject_foreign_fields()?;
        let timeout = self.timeout.take().map_or(DEFAULT_TIMEOUT, |it| it.0);
        let words = |name: &str, words: Option<Vec<String>>| {
            let words = words.filter(|it| it.first().is_some_and(|it| !it.is_empty()));
            words.with_context(|| {
                format!(r#"{name}: expected a command, such as ["/etc/tepui/nodes.sh", "{name}"]"#)
            })
        };
        Ok(match self.r#type {
            ProviderType::Command => Provider::Command(CommandProvider {
                template,
                create: words("create", self.create)?,
                delete: words("delete", self.delete)?,
                list: words("list", self.list)?,
                timeout,
                parameters: self.parameters.unwrap_or_default(),
                token_lifetime: (self.join == Some(true))
                    .then(|| timeout.saturating_add(pool.join_timeout)),
            }),
            ProviderType::Local => Provider::Local(LocalProvider {
                agent: self.agent_launcher(template)?,
                ports: ports.context("the pool has no ports")?,
            }),
            ProviderType::Slurm => {
                let agent = self.agent_launcher(template)?;
                let mut sbatch_flags = long_flags("sbatch_flags", self.sbatch_flags)?;
                sbatch_flags.extend(self.partition.map(|it| format!("--partition={it}")));
                sbatch_flags.extend(self.account.map(|it| format!("--account={it}")));
                for name in ["time", "job-name", "chdir", "nodes", "ntasks", "comment"] {
                    ensure!(
                        !has_flag(&sbatch_flags, name),
                        "sbatch_flags: remove --{name}, which the autoscaler sets itself"
                    );
                }
                let time = self.time.map_or(DEFAULT_JOB_TIME, |it| it.0);
                ensure!(time.as_secs() >= 60, "time: expected at least a minute");
                Provider::Slurm(SlurmProvider {
                    agent,
                    shape: pool.resources.sum(),
                    ports: ports.map(Into::into),
                    time,
                    sbatch_flags,
                    timeout,
                })
            }
        })
    }

    fn reject_foreign_fields(&self) -> Result<()> {
        use ProviderType::{Command, Local, Slurm};
        let fields: [(_, _, &[ProviderType]); 13] = [
            ("create", self.create.is_some(), &[Command]),
            ("delete", self.delete.is_some(), &[Command]),
            ("list", self.list.is_some(), &[Command]),
            ("parameters", self.parameters.is_some(), &[Command]),
            ("join", self.join.is_some(), &[Command]),
            ("timeout", self.timeout.is_some(), &[Command, Slurm]),
            ("work_dir", self.work_dir.is_some(), &[Local, Slurm]),
            ("agent_flags", self.agent_flags.is_some(), &[Local, Slurm]),
            ("program", self.program.is_some(), &[Local, Slurm]),
            ("partition", self.partition.is_some(), &[Slurm]),
            ("account", self.account.is_some(), &[Slurm]),
            ("time", self.time.is_some(), &[Slurm]),
            ("sbatch_flags", self.sbatch_flags.is_some(), &[Slurm]),
        ];
        for (name, is_set, types) in fields {
            ensure!(
                !is_set || types.contains(&self.r#type),
                "{name} does not apply to this type of provider; remove it"
            );
        }
        Ok(())
    }

    fn agent_launcher(&mut self, template: NodeTemplate) -> Result<AgentLauncher> {
        let work_dir = self.work_dir.take().filter(|it| it.is_absolute());
        let work_dir = work_dir.context("work_dir: expected the absolute path of a directory")?;
        let flags = long_flags("agent_flags", self.agent_flags.take())?;
        for name in MANAGED_FLAGS {
            ensure!(
                !has_flag(&flags, name),
                "agent_flags: remove --{name}, which follows from the pool's fields"
            );
        }
        let program = match self.program.take() {
            Some(program) => program,
            None => std::env::current_exe().context("program: set it to the path of tepui")?,
        };
        Ok(AgentLauncher {
            template,
            program,
            work_dir,
            flags,
        })
    }
}

fn long_flags(field: &str, flags: Option<Vec<String>>) -> Result<Vec<String>> {
    let flags = flags.unwrap_or_default();
    match flags.iter().find(|it| !it.starts_with("--")) {
        Some(word) => bail!("{field}: write {word:?} as --NAME or --NAME=VALUE"),
        None => Ok(flags),
    }
}

fn has_flag(flags: &[String], name: &str) -> bool {
    let mut names = flags.iter().filter_map(|it| it[2..].split('=').next());
    names.any(|it| it == name)
}

/// Hands out the shared ports to the pools that name none, with an equal number for each node.
pub(super) struct DefaultPorts {
    next: u16,
    width: u16,
}

impl DefaultPorts {
    pub(super) fn new(pools: &[PoolTable]) -> DefaultPorts {
        let pools = pools.iter().filter(|it| it.provider.shares_hosts());
        let pools = pools.filter(|it| {
            Resources::parse(&it.resources, "*").is_ok_and(|it| it.ports().is_empty())
        });
        let nodes: u64 = pools.map(|it| u64::from(it.max.max(1))).sum();
        DefaultPorts {
            next: FIRST_SHARED_PORT,
            width: (SHARED_PORTS / nodes.max(1)).min(100) as u16,
        }
    }

    /// Divides the ports in `resources`, or else the pool's default ports, among `max` nodes.
    pub(super) fn divide(&mut self, resources: &Resources, max: u32) -> Result<PortSlots> {
        let count = u16::try_from(max.max(1)).unwrap_or(u16::MAX);
        let ports = resources.ports();
        let (first, width) = match ports.iter().collect::<Vec<_>>()[..] {
            [] => (self.next, self.width),
            [range] if range.begin > 0 && ports == resources.unreserved().ports() => {
                let width = range.len() / u64::from(count);
                (u16::try_from(range.begin)?, u16::try_from(width)?)
            }
            _ => bail!("nodes that share a host need one unreserved range of ports above 0"),
        };
        ensure!(
            width > 0,
            "nodes that share a host divide the pool's ports; give it a range of at least {max}"
        );
        if ports.is_empty() {
            self.next += width * count;
        }
        Ok(PortSlots {
            first,
            width,
            count,
        })
    }
}
