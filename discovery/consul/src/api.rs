//! Carries out jobs with Consul's API, and marks and recognizes the entries of the cluster.

use crate::{
    Format, Options,
    entry::{CheckKind, Content, Fingerprint, Registration, check_ids, hash},
    http::{self, Http},
    nodes::{Node, NodeKind, Nodes, Place},
    reconciler::{Failure, Job, Outcome, Via, Write},
    store::{Found, Listing},
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use reqwest::Method;
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// The metadata key of services and nodes that holds the cluster's ID.
const CLUSTER_KEY: &str = "tepui-cluster";
/// The metadata key that holds [`Registration::checks_digest`].
const CHECKS_KEY: &str = "tepui-checks";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Meta {
    #[serde(rename = "tepui-cluster")]
    cluster: Option<String>,
    #[serde(rename = "tepui-checks")]
    checks: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NodeRow {
    #[serde(rename = "ID")]
    id: String,
    node: Arc<str>,
    address: String,
    meta: Option<Meta>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct CheckRow {
    node: Arc<str>,
    #[serde(rename = "CheckID")]
    id: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    status: String,
    modify_index: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ServiceRow {
    service: String,
    address: String,
    port: i64,
    tags: Option<Vec<String>>,
    meta: Option<Meta>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NodeServices {
    services: BTreeMap<Arc<str>, ServiceRow>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct KeyRow {
    key: Arc<str>,
    flags: u64,
    /// Only the fingerprint is kept, which halves the memory for a large listing.
    #[serde(deserialize_with = "fingerprint_of_base64")]
    value: Fingerprint,
    modify_index: u64,
}

fn fingerprint_of_base64<'de, D: Deserializer<'de>>(input: D) -> Result<Fingerprint, D::Error> {
    let text = Option::<String>::deserialize(input)?.unwrap_or_default();
    let value = BASE64_STANDARD.decode(text).map_err(D::Error::custom)?;
    Ok(Fingerprint::of_value(&value))
}

/// Returns Consul's nodes. `local` caches the name of the agent at `--consul`.
pub(crate) async fn nodes(http: &Http, local: &mut Option<String>) -> Result<Nodes, Failure> {
    let (rows, members, servers) = tokio::try_join!(
        http.get::<Vec<NodeRow>>("catalog/nodes", &[]),
        http.get::<Vec<CheckRow>>("health/state/any", &[("filter", "CheckID == serfHealth")]),
        http.get::<Vec<NodeRow>>("catalog/service/consul", &[]),
    )?;
    let members = members.iter().filter(|it| it.id == "serfHealth");
    let members: BTreeMap<_, _> = members.map(|it| (&it.node, it)).collect();
    if members.is_empty() {
        let text = "it lists no agents; check --consul, and that the ACL token may read nodes";
        return Err(Failure::Refused(text.to_owned()));
    }
    if !rows.iter().any(|it| local.as_deref() == Some(&it.node)) {
        *local = match http.get::<Value>("agent/self", &[]).await {
            Ok(agent) => agent["Config"]["NodeName"].as_str().map(str::to_owned),
            // Without permission to ask, the agent is contacted at its address like any other.
            Err(Failure::Refused(_)) => None,
            Err(error) => return Err(error),
        };
    }
    let node = |row: NodeRow| {
        let member = members.get(&row.node);
        let node = Node {
            address: row.address,
            kind: match member.map(|it| it.status.as_str()) {
                None => NodeKind::External,
                Some("passing") => NodeKind::Alive,
                Some(_) => NodeKind::Failed,
            },
            is_server: servers.iter().any(|it| it.node == row.node),
            is_local: local.as_deref() == Some(&row.node),
            owner: row.meta.and_then(|it| it.cluster),
            incarnation: (row.id, member.map_or(0, |it| it.modify_index)),
        };
        (row.node, node)
    };
    Ok(rows.into_iter().map(node).collect())
}

/// Consul, as the bridge of one cluster uses it.
#[derive(Debug)]
pub(crate) struct Api {
    pub(crate) http: Http,
    pub(crate) options: Options,
    pub(crate) cluster_id: String,
    pub(crate) predecessor: Option<Predecessor>,
}

/// A cluster whose table the bridge has given up. Its entries are overwritten or removed.
#[derive(Debug)]
pub(crate) struct Predecessor {
    cluster_id: String,
    replaced_at: Instant,
}

impl Predecessor {
    /// The takeover ends after this time, since that cluster may still have a bridge of its own.
    const TAKEOVER_TIME: Duration = Duration::from_secs(60);

    pub(crate) fn new(cluster_id: String) -> Predecessor {
        Predecessor {
            cluster_id,
            replaced_at: Instant::now(),
        }
    }
}

/// Returns the flags that mark a cluster's keys. They have 53 bits, which JavaScript clients such as
/// Consul's UI preserve.
fn key_flags(cluster_id: &str) -> u64 {
    (hash(cluster_id.as_bytes()) >> 12) | (1 << 52)
}

impl Api {
    pub(crate) async fn run(self: Arc<Self>, job: Job) -> Outcome {
        match job {
            Job::Read(place) => {
                let result = match &place {
                    Place::Kv => self.read_keys().await,
                    Place::Node(name) => self.read_node(name).await,
                };
                Outcome::Read(place, result)
            }
            Job::Probe(name, address) => Outcome::Probe(name, self.probe(&address).await),
            Job::Write(write) => {
                let result = self.write(&write).await;
                Outcome::Write(write, result)
            }
            Job::RemoveNode(name) => {
                let result = self
                    .http
                    .put("catalog/deregister", &json!({"Node": name}))
                    .await;
                Outcome::RemoveNode(name, result)
            }
        }
    }

    fn flags(&self) -> u64 {
        key_flags(&self.cluster_id)
    }

    fn predecessor(&self) -> Option<&str> {
        let predecessor = self.predecessor.as_ref()?;
        let is_recent = predecessor.replaced_at.elapsed() < Predecessor::TAKEOVER_TIME;
        is_recent.then_some(&predecessor.cluster_id)
    }

    fn adopts(&self, format: Format) -> bool {
        self.options.adopt && self.options.formats.contains(&format)
    }

    fn key_state(&self, row: &KeyRow) -> Found {
        let name = row.key.get(self.options.kv_prefix.len() + 1..);
        let parts: Vec<_> = name.unwrap_or_default().split('/').collect();
        let is_in_layout = matches!(parts[..], [name] | [_, "tasks", name] if !name.is_empty());
        if row.flags == self.flags() {
            Found::Ours(row.value)
        } else if (self.adopts(Format::Kv) && is_in_layout)
            || self.predecessor().map(key_flags) == Some(row.flags)
        {
            // Differs from every desired value, so that the key gets its mark.
            Found::Ours(Fingerprint::of_value(b""))
        } else {
            Found::Foreign
        }
    }

    fn service_state(&self, id: &str, row: &ServiceRow, checks: usize) -> Found {
        let tags = row.tags.as_deref().unwrap_or_default();
        let meta = row.meta.as_ref();
        if let Some(meta) = meta.filter(|it| it.cluster.as_ref() == Some(&self.cluster_id)) {
            let location = (
                &*row.service,
                &*row.address,
                row.port.try_into().unwrap_or(0),
            );
            return Found::Ours(Fingerprint::of_service(
                location,
                tags,
                &meta.checks,
                checks,
            ));
        }
        let rest = id.strip_prefix(&self.options.service_id_prefix);
        let is_of_mesos = rest.is_some_and(|it| it.starts_with(':'));
        let is_of_marathon = tags.contains(&self.options.consul_tag)
            && tags.iter().any(|it| it.starts_with("marathon-task:"));
        let owner = meta.and_then(|it| it.cluster.as_deref());
        if (owner.is_some() && owner == self.predecessor())
            || (is_of_mesos && self.adopts(Format::Mesos))
            || (is_of_marathon && self.adopts(Format::Marathon))
        {
            Found::Ours(Fingerprint { hash: 0, checks })
        } else {
            Found::Foreign
        }
    }

    async fn read_keys(&self) -> Result<Listing, Failure> {
        let path = format!("kv/{}/", self.options.kv_prefix);
        let rows: Vec<KeyRow> = match self.http.get(&path, &[("recurse", "")]).await {
            // Without the format, the token needs no access to keys.
            Err(Failure::Refused(_)) if !self.options.formats.contains(&Format::Kv) => Vec::new(),
            result => result?,
        };
        let entry = |row: KeyRow| (row.key.clone(), self.key_state(&row));
        Ok(rows.into_iter().map(entry).collect())
    }

    /// Reads a node from the catalog, which is what Consul serves, even if its agent is dead.
    async fn read_node(&self, name: &str) -> Result<Listing, Failure> {
        let (services, checks) = (
            format!("catalog/node/{name}"),
            format!("health/node/{name}"),
        );
        let mut counts = BTreeMap::<String, usize>::new();
        for check in self.http.get::<Vec<CheckRow>>(&checks, &[]).await? {
            // Leaves out checks that others have attached, such as maintenance mode.
            if check
                .id
                .starts_with(&format!("service:{}", check.service_id))
            {
                *counts.entry(check.service_id).or_default() += 1;
            }
        }
        let node: Option<NodeServices> = self.http.get(&services, &[]).await?;
        let entry = |(id, row): (Arc<str>, ServiceRow)| {
            let found = self.service_state(&id, &row, counts.get(&*id).copied().unwrap_or(0));
            (id, found)
        };
        Ok(node
            .unwrap_or_default()
            .services
            .into_iter()
            .map(entry)
            .collect())
    }

    async fn probe(&self, address: &str) -> Result<(), Failure> {
        let agent = self.http.agent(address)?;
        let response = agent
            .request(Method::GET, "status/leader", &[])
            .send()
            .await?;
        http::json::<String>(response).await.map(drop)
    }

    async fn write(&self, write: &Write) -> Result<Option<Found>, Failure> {
        let (service, value) = match write.entry.as_ref().map(|it| &it.content) {
            Some(Content::Service(service)) => (Some(&**service), None),
            Some(Content::Value(value)) => (None, Some(value.as_str())),
            None => (None, None),
        };
        let is_ours = match (&write.place, &write.via) {
            (Place::Kv, _) => self.write_key(&write.id, value).await?,
            (Place::Node(node), Via::Cluster) => {
                self.write_to_catalog(node, write, service).await?;
                true
            }
            (Place::Node(node), via) => {
                let agent = match via {
                    Via::Agent(address) => &self.http.agent(address)?,
                    _ => &self.http,
                };
                self.write_to_agent(agent, node, write, service).await?
            }
        };
        Ok(if is_ours {
            write.entry.as_ref().map(|it| Found::Ours(it.fingerprint()))
        } else {
            Some(Found::Foreign)
        })
    }

    /// Writes or removes a key with check-and-set. Returns `false` if it has another owner.
    async fn write_key(&self, key: &str, value: Option<&str>) -> Result<bool, Failure> {
        let (path, flags) = (format!("kv/{key}"), self.flags().to_string());
        let wanted = value.map(|it| Found::Ours(Fingerprint::of_value(it.as_bytes())));
        // A second bridge may be writing the same value.
        for _ in 0..3 {
            let row = self.http.get::<Vec<KeyRow>>(&path, &[]).await?.pop();
            match row.as_ref().map(|it| self.key_state(it)) {
                Some(Found::Foreign) => return Ok(false),
                found if found == wanted => return Ok(true),
                _ => {}
            }
            let index = row.map_or(0, |it| it.modify_index).to_string();
            let query = [("cas", &*index), ("flags", &*flags)];
            let request = match value {
                Some(value) => self
                    .http
                    .request(Method::PUT, &path, &query)
                    .body(value.to_owned()),
                None => self.http.request(Method::DELETE, &path, &query[..1]),
            };
            if http::json(request.send().await?).await? {
                return Ok(true);
            }
        }
        Err(Failure::Refused(
            "another client keeps changing the key".to_owned(),
        ))
    }

    /// Returns the fields that the agent's API and the catalog's have in common.
    fn service_body(&self, id: &str, service: &Registration) -> Value {
        json!({
            "ID": id, "Address": service.address, "Port": service.port, "Tags": service.tags,
            "Meta": {CLUSTER_KEY: self.cluster_id, CHECKS_KEY: service.checks_digest()},
        })
    }

    /// Registers or deregisters a service. Returns `false` if it has another owner.
    async fn write_to_agent(
        &self,
        agent: &Http,
        node: &str,
        write: &Write,
        service: Option<&Registration>,
    ) -> Result<bool, Failure> {
        let id = &*write.id;
        let old: Option<ServiceRow> = agent.get(&format!("agent/service/{id}"), &[]).await?;
        if old.as_ref().map(|it| self.service_state(id, it, 0)) == Some(Found::Foreign) {
            return Ok(false);
        }
        let Some(service) = service else {
            match old {
                Some(_) => {
                    agent
                        .put(&format!("agent/service/deregister/{id}"), &json!({}))
                        .await?
                }
                None => self.write_to_catalog(node, write, None).await?,
            }
            return Ok(true);
        };
        // A check that is registered again keeps its status, so it is removed first. Otherwise a
        // task that has become ready would wait for the check's next run.
        if old.is_some_and(|it| it.meta.unwrap_or_default().checks != service.checks_digest()) {
            let mut checks: Vec<_> = check_ids(id, write.old_checks).collect();
            checks.extend(check_ids(id, service.checks.len()));
            checks.sort();
            checks.dedup();
            for check in checks {
                match agent
                    .put(&format!("agent/check/deregister/{check}"), &json!({}))
                    .await
                {
                    // The check may not exist.
                    Ok(()) | Err(Failure::Refused(_)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        let checks = service.checks.iter().map(|check| {
            let mut check = json!(check);
            check["Status"] = status(service);
            check
        });
        let mut body = self.service_body(id, service);
        body["Name"] = json!(service.name);
        body["Checks"] = checks.collect();
        agent.put("agent/service/register", &body).await?;
        Ok(true)
    }

    /// Registers or deregisters a service in the catalog. No agent runs its checks, so their status
    /// is the task's.
    async fn write_to_catalog(
        &self,
        node: &str,
        write: &Write,
        service: Option<&Registration>,
    ) -> Result<(), Failure> {
        let id = &*write.id;
        let Some(service) = service else {
            let body = json!({"Node": node, "ServiceID": id});
            return self.http.put("catalog/deregister", &body).await;
        };
        let ids: Vec<_> = check_ids(id, service.checks.len()).collect();
        let checks = ids.iter().zip(&service.checks).map(|(check_id, check)| {
            let has_definition = matches!(check.kind, CheckKind::Http(_) | CheckKind::Tcp(_));
            json!({
                "Node": node, "CheckID": check_id, "ServiceID": id, "Status": status(service),
                "Name": format!("Service '{}' check", service.name),
                "Notes": "The status is the task's state in Tepui.",
                "Definition": if has_definition { json!(check) } else { json!({}) },
            })
        });
        let mut body = json!({
            "Node": node, "Address": service.host.address,
            "NodeMeta": {CLUSTER_KEY: self.cluster_id},
            "Service": self.service_body(id, service),
            "Checks": checks.collect::<Value>(),
        });
        body["Service"]["Service"] = json!(service.name);
        self.http.put("catalog/register", &body).await?;
        for check in check_ids(id, write.old_checks).filter(|it| !ids.contains(it)) {
            let body = json!({"Node": node, "CheckID": check});
            self.http.put("catalog/deregister", &body).await?;
        }
        Ok(())
    }
}

fn status(service: &Registration) -> Value {
    json!(if service.is_ready {
        "passing"
    } else {
        "critical"
    })
}
