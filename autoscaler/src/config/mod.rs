//! Reads and validates the configuration file.

mod provider;
#[cfg(test)]
mod tests;

use crate::{
    observer::{capacity, validate_demand},
    provider::{NodeTemplate, Provider, names_resource},
};
use anyhow::{Context as _, Result, bail, ensure};
use provider::{DefaultPorts, ProviderTable};
use serde::{Deserialize, Deserializer, de};
use std::{collections::BTreeMap, path::Path, time::Duration};
use tepui_autoscaler_machine::{self as machine, NODE_ATTRIBUTE, POOL_ATTRIBUTE, Pool};
use tepui_model::{Resources, attribute::Attributes};
use tepui_workload::{constraint::AgentFields, demand::WorkloadDemand};

/// With its suffix, a node's name must still be a valid host name.
const MAX_POOL_NAME: usize = 40;
const MAX_NODES: u32 = 100_000;
const MAX_DURATION: Duration = Duration::from_secs(365 * 86_400);
/// The ports that an agent offers by default.
const AGENT_PORTS: (u16, u16) = (31000, 32000);

/// A valid configuration.
#[derive(Debug, Default)]
pub struct Config {
    pub(crate) machine: machine::Config,
    /// The provider of each pool, by the pool's name.
    pub(crate) providers: BTreeMap<String, Provider>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    pools: Vec<PoolTable>,
    #[serde(default)]
    spare: Vec<SpareTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a [[pools]] table")]
struct PoolTable {
    name: String,
    resources: String,
    #[serde(default)]
    attributes: String,
    region: Option<String>,
    zone: Option<String>,
    #[serde(default, deserialize_with = "number")]
    min: u32,
    #[serde(deserialize_with = "number")]
    max: u32,
    idle_timeout: Option<DurationText>,
    join_timeout: Option<DurationText>,
    drain_timeout: Option<DurationText>,
    lost_timeout: Option<DurationText>,
    backoff: Option<DurationText>,
    #[serde(default, deserialize_with = "number")]
    consolidate_below: Option<f64>,
    #[serde(default, deserialize_with = "number")]
    parallelism: Option<u32>,
    provider: ProviderTable,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a [[spare]] table")]
struct SpareTable {
    #[serde(deserialize_with = "number")]
    count: u32,
    #[serde(deserialize_with = "number")]
    cpus: f64,
    #[serde(deserialize_with = "number")]
    mem: f64,
    #[serde(default, deserialize_with = "number")]
    disk: f64,
    #[serde(default, deserialize_with = "number")]
    gpus: f64,
    role: Option<String>,
    #[serde(default)]
    constraints: Vec<Vec<String>>,
}

/// Reads a number, which may be in quotes or have a zero fraction.
fn number<'de, D: Deserializer<'de>, T: de::DeserializeOwned>(input: D) -> Result<T, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a number")]
    enum Written {
        Number(f64),
        Text(String),
    }
    let value = match Written::deserialize(input)? {
        // JSON has no such values. They get their field's own error later.
        Written::Number(it) if !it.is_finite() => {
            return T::deserialize(de::value::F64Deserializer::new(it));
        }
        Written::Number(it) => serde_json::Value::from(it),
        Written::Text(it) => it.into(),
    };
    let number = tepui_text_file::number(&value);
    let number = number.ok_or_else(|| de::Error::custom("expected a number"))?;
    T::deserialize(number).map_err(|_| de::Error::custom("expected a whole number from 0 up"))
}

/// Reads the file's tables. A syntax error at a pasted character names that character.
fn parse_toml(text: &str) -> Result<File> {
    if let Err(error) = toml_edit::Document::parse(text)
        && let Some(before) = error.span().and_then(|it| text.get(..it.start))
    {
        // The parser does not always point at the character itself.
        let index = before.matches('\n').count();
        let line = text.lines().nth(index).unwrap_or_default();
        let code = line.split(['#', '"', '\'']).next().unwrap_or_default();
        let mut characters = code.chars().chain(text[before.len()..].chars().take(1));
        if let Some(hint) = characters.find_map(tepui_text_file::pasted_character_hint) {
            bail!("line {}: {hint}", index + 1);
        }
    }
    Ok(toml_edit::de::from_str(text)?)
}

/// A duration. It accepts any type, so that a number gets the same advice as a misspelled string.
#[derive(Deserialize)]
#[serde(try_from = "serde_json::Value")]
struct DurationText(Duration);

impl TryFrom<serde_json::Value> for DurationText {
    type Error = String;

    fn try_from(value: serde_json::Value) -> Result<DurationText, String> {
        parse_duration(value.as_str().unwrap_or_default()).map(DurationText)
    }
}

/// Parses a positive duration of up to a year, such as `90s`, `10m` or `1h30m`.
fn parse_duration(text: &str) -> Result<Duration, String> {
    let days = jiff::SpanRelativeTo::days_are_24_hours();
    let span = jiff::fmt::friendly::SpanParser::new().parse_span(text);
    let duration = span.and_then(|it| Duration::try_from(it.to_duration(days)?));
    // `1:30:00` is refused, because Slurm reads such times differently.
    let is_valid = |it: &Duration| !it.is_zero() && *it <= MAX_DURATION && !text.contains(':');
    duration.ok().filter(is_valid).ok_or_else(|| {
        r#"expected a positive duration of up to a year, such as "90s", "10m" or "1h30m""#.into()
    })
}

impl Config {
    /// Reads a configuration file.
    ///
    /// # Errors
    /// The file cannot be read or is invalid. The message names the file and the field.
    pub fn read(path: &Path) -> Result<Config> {
        let text = tepui_text_file::read(path).map_err(anyhow::Error::new);
        let config = text.and_then(|it| Config::parse(&it));
        config.with_context(|| path.display().to_string())
    }

    /// Parses the text of a configuration file.
    ///
    /// # Errors
    /// The text is invalid. The message names the field.
    pub fn parse(text: &str) -> Result<Config> {
        let file = parse_toml(text)?;
        ensure!(!file.pools.is_empty(), "add at least one [[pools]] table");
        let mut ports = DefaultPorts::new(&file.pools);
        let mut config = Config::default();
        for table in file.pools {
            let name = table.name.clone();
            let built = build_pool(table, &mut ports);
            let (pool, provider) = built.with_context(|| format!("pool {name:?}"))?;
            if config.providers.insert(name, provider).is_some() {
                bail!("two pools have the name {:?}; rename one", pool.name);
            }
            config.machine.pools.push(pool);
        }
        for (index, table) in file.spare.into_iter().enumerate() {
            let demand = WorkloadDemand {
                name: "spare capacity".to_owned(),
                role: table.role.unwrap_or_else(|| "*".to_owned()),
                cpus: table.cpus,
                mem: table.mem,
                disk: table.disk,
                gpus: table.gpus,
                constraints: table.constraints,
                pending: table.count,
                ..WorkloadDemand::default()
            };
            validate_demand(&demand).with_context(|| format!("spare[{index}]"))?;
            config.machine.spare.push(demand);
        }
        Ok(config)
    }

    /// Stops the agents of the local pools, with their tasks, and removes their directories. No
    /// autoscaler may be running.
    ///
    /// # Errors
    /// A directory cannot be listed or removed.
    pub async fn delete_local_nodes(&self) -> Result<()> {
        for provider in self.providers.values() {
            if let Provider::Local(local) = provider {
                let nodes = local.list()?;
                let deletions: Vec<_> = nodes.iter().map(|it| local.delete(it)).collect();
                let results = futures_util::future::join_all(deletions).await;
                results.into_iter().collect::<Result<()>>()?;
            }
        }
        Ok(())
    }
}

fn build_pool(table: PoolTable, ports: &mut DefaultPorts) -> Result<(Pool, Provider)> {
    let (name, min, max) = (&table.name, table.min, table.max);
    let is_allowed = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-';
    ensure!(
        name.starts_with(|it: char| it.is_ascii_lowercase())
            && name.chars().all(is_allowed)
            && name.len() <= MAX_POOL_NAME,
        "name: use up to {MAX_POOL_NAME} lowercase letters, digits and hyphens, starting with a letter"
    );
    ensure!(max <= MAX_NODES, "max: expected at most {MAX_NODES}");
    ensure!(
        min <= max,
        "min is {min}, but max is {max}; lower min or raise max"
    );
    let resources = parse_resources(&table.resources).context("resources")?;
    let mut pool = Pool::new(name, capacity(&resources), max);
    pool.min = min;
    pool.fields = parse_attributes(&table.attributes).context("attributes")?;
    let domain = match (table.region, table.zone) {
        (None, None) => None,
        (Some(region), Some(zone)) if !region.is_empty() && !zone.is_empty() => {
            pool.fields.region = Some(region.as_str().into());
            pool.fields.zone = Some(zone.as_str().into());
            Some((region, zone))
        }
        _ => bail!("region and zone: set both or neither"),
    };
    for (field, value) in [
        (&mut pool.idle_timeout, table.idle_timeout),
        (&mut pool.join_timeout, table.join_timeout),
        (&mut pool.drain_timeout, table.drain_timeout),
        (&mut pool.lost_timeout, table.lost_timeout),
        (&mut pool.backoff, table.backoff),
    ] {
        *field = value.map_or(*field, |it| it.0);
    }
    pool.consolidate_below = table.consolidate_below.unwrap_or(pool.consolidate_below);
    ensure!(
        (0.0..=1.0).contains(&pool.consolidate_below),
        "consolidate_below: expected a fraction from 0 to 1, such as 0.5"
    );
    pool.parallelism = table.parallelism.unwrap_or(pool.parallelism);
    ensure!(pool.parallelism > 0, "parallelism: expected at least 1");

    let mut slots = None;
    if table.provider.shares_hosts() {
        let divided = ports.divide(&resources, max).context("resources")?;
        pool.resources.ports = vec![divided.range(0)];
        pool.ports_vary = divided.count > 1;
        slots = Some(divided);
    } else if !table
        .resources
        .split(';')
        .any(|it| names_resource(it, "ports"))
    {
        pool.resources.ports = vec![AGENT_PORTS];
    }
    let template = NodeTemplate {
        pool: table.name,
        resources: without_implicit_gpus(&table.resources),
        attributes: table.attributes.trim_end_matches([';', ' ']).to_owned(),
        domain,
    };
    let provider = table.provider.build(template, &pool, slots);
    Ok((pool, provider.context("provider")?))
}

/// Adds `gpus:0` unless `resources` has GPUs. The agent would offer all those of its host, and
/// work without GPUs would avoid it.
fn without_implicit_gpus(resources: &str) -> String {
    if resources.split(';').any(|it| names_resource(it, "gpus")) {
        resources.to_owned()
    } else {
        format!("{};gpus:0", resources.trim_end_matches([';', ' ']))
    }
}

fn parse_resources(text: &str) -> Result<Resources> {
    const EXAMPLE: &str = r#"as in "cpus:4;mem:8192;disk:20000" (mem and disk in MB)"#;
    ensure!(
        !text.trim_start().starts_with('['),
        "write them as text, {EXAMPLE}"
    );
    let resources = Resources::parse(text, "*")?;
    for name in ["cpus", "mem"] {
        let is_given = resources.scalar(name).is_some_and(|it| !it.is_zero());
        ensure!(
            is_given,
            "a positive amount of {name} is required, {EXAMPLE}"
        );
    }
    let gpus = resources.gpus().unwrap_or_default().as_f64();
    ensure!(gpus.fract() == 0.0, "gpus must be a whole number");
    let is_port_valid = |it: tepui_model::resources::Range| it.end <= u16::MAX.into();
    ensure!(
        resources.ports().iter().all(is_port_valid),
        "ports must be at most 65535"
    );
    Ok(resources)
}

fn parse_attributes(text: &str) -> Result<AgentFields> {
    let attributes = Attributes::parse(text)?;
    for name in [NODE_ATTRIBUTE, POOL_ATTRIBUTE] {
        let is_absent = attributes.get(name).is_none();
        ensure!(is_absent, "remove {name}, which the autoscaler sets itself");
    }
    Ok(AgentFields::new("", None, &attributes.to_wire()))
}
