//! Providers create, delete and list the nodes of a pool.

mod agent;
mod command;
mod local;
mod membership;
mod process;
mod slurm;

pub(crate) use agent::{AgentLauncher, PortSlots, names_resource};
pub(crate) use command::CommandProvider;
pub(crate) use local::LocalProvider;
pub(crate) use slurm::SlurmProvider;

use crate::{Config, metrics::Metrics};
use anyhow::Result;
use tepui_autoscaler_machine::{Action, Input, NODE_ATTRIBUTE, POOL_ATTRIBUTE};
use tepui_operator_api::Api;

/// The provider of one pool.
#[derive(Debug)]
pub(crate) enum Provider {
    Command(CommandProvider),
    Local(LocalProvider),
    Slurm(SlurmProvider),
}

/// What the agents of a pool announce, in the syntax of the agent's flags.
#[derive(Debug, Default)]
pub(crate) struct NodeTemplate {
    pub(crate) pool: String,
    pub(crate) resources: String,
    pub(crate) attributes: String,
    /// The region and the zone.
    pub(crate) domain: Option<(String, String)>,
}

impl NodeTemplate {
    /// Returns the pool's attributes, and those that tie an agent to `node`.
    fn attributes_of(&self, node: &str) -> String {
        let (own, pool) = (&self.attributes, &self.pool);
        let all = format!("{own};{POOL_ATTRIBUTE}:{pool};{NODE_ATTRIBUTE}:{node}");
        all.trim_start_matches(';').to_owned()
    }
}

impl Provider {
    async fn create(&self, api: &Api, node: &str, masters: &str) -> Result<()> {
        match self {
            Provider::Command(it) => match it.token_lifetime {
                Some(lifetime) => {
                    let invitation = membership::invite(api, node, lifetime).await?;
                    let masters = invitation.masters.join(",");
                    it.create(node, &masters, Some(&invitation.token)).await
                }
                None => it.create(node, masters, None).await,
            },
            Provider::Local(it) => it.create(node, masters).await,
            Provider::Slurm(it) => it.create(node, masters).await,
        }
    }

    async fn delete(&self, api: &Api, node: &str) -> Result<()> {
        match self {
            Provider::Command(it) => {
                // First, because a call is repeated only while the provider lists the node.
                if it.token_lifetime.is_some() {
                    membership::remove(api, node).await?;
                }
                it.delete(node).await
            }
            Provider::Local(it) => it.delete(node).await,
            Provider::Slurm(it) => it.delete(node).await,
        }
    }

    async fn list(&self) -> Result<Vec<String>> {
        match self {
            Provider::Command(it) => it.list().await,
            Provider::Local(it) => it.list(),
            Provider::Slurm(it) => it.list().await,
        }
    }
}

/// An action for a provider.
pub(crate) struct ProviderCall<'a> {
    provider: &'a Provider,
    pool: String,
    request: Request,
}

enum Request {
    List,
    Create(String),
    Delete(String),
}

impl<'a> ProviderCall<'a> {
    /// Returns `None` if the action is for the masters.
    pub(crate) fn new(config: &'a Config, action: &Action) -> Option<ProviderCall<'a>> {
        let (pool, request) = match action.clone() {
            Action::List { pool } => (pool, Request::List),
            Action::Create { pool, node } => (pool, Request::Create(node)),
            Action::Delete { pool, node } => (pool, Request::Delete(node)),
            Action::Drain { .. } | Action::Reactivate { .. } | Action::MarkGone { .. } => {
                return None;
            }
        };
        Some(ProviderCall {
            // The state machine calls only the pools of its configuration.
            provider: config.providers.get(&pool)?,
            pool,
            request,
        })
    }

    /// Makes the call, and returns its outcome for the state machine. Dropping the future kills
    /// the command that it runs.
    pub(crate) async fn run(self, api: &Api, masters: &str, metrics: &Metrics) -> Input {
        let (provider, pool) = (self.provider, self.pool);
        match self.request {
            Request::List => {
                let result = record(metrics, &pool, "list", provider.list().await);
                Input::Listed { pool, result }
            }
            Request::Create(node) => {
                let result = provider.create(api, &node, masters).await;
                let result = record(metrics, &pool, "create", result);
                Input::Created { node, result }
            }
            Request::Delete(node) => {
                let result = record(metrics, &pool, "delete", provider.delete(api, &node).await);
                Input::Deleted { node, result }
            }
        }
    }
}

fn record<T>(
    metrics: &Metrics,
    pool: &str,
    action: &'static str,
    result: Result<T>,
) -> Result<T, String> {
    metrics.update(|it| {
        let counts = it.provider_calls.entry((pool.to_owned(), action));
        let (calls, failures) = counts.or_default();
        *calls += 1;
        *failures += u64::from(result.is_err());
    });
    result.map_err(|error| format!("{error:#}"))
}
