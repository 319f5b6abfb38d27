//! Translates INDIGO's TOSCA templates into Marathon apps and Chronos jobs, without I/O.
//!
//! ```text
//! nodes ──topology──▶ components ──inputs, functions──▶ properties ──workloads──▶ apps and jobs
//! ```
//!
//! Every scalar stays text, as typed, until the property that receives it is read. Whatever the
//! translation cannot express is an error, or a warning if the workload does not depend on it.

mod field;
mod functions;
pub mod fuzzing;
mod inputs;
mod schema;
mod topology;
mod workloads;

pub use inputs::Inputs;

use field::Field;
use functions::Evaluator;
use serde_json::Value;
use std::collections::BTreeMap;
use tepui_spec_file::{
    Diagnostic,
    node::{Kind, Node},
};
use topology::Topology;

/// The label of an app, and the environment variable of a job, that names its deployment.
pub const DEPLOYMENT_KEY: &str = "TOSCA_DEPLOYMENT";

const VERSION_KEY: &str = "tosca_definitions_version";
const TOPOLOGY_KEY: &str = "topology_template";

/// A TOSCA service template.
#[derive(Debug)]
pub struct Template {
    document: Node,
    built_in_types: Node,
}

/// What a deployment adds to its template.
#[derive(Debug, Clone, Copy)]
pub struct Settings<'a> {
    /// The name of the deployment, which [`is_valid_name`] accepts.
    pub name: &'a str,
    /// Values for inputs. Those that the template does not declare are not read.
    pub inputs: &'a Inputs,
    /// The directory on the agents that holds local volumes.
    pub volume_dir: &'a str,
}

/// The definitions that a template stands for. It has no `Debug`, because it holds secrets.
#[derive(Default)]
pub struct Deployment {
    /// Marathon apps, all in the group `/NAME`.
    pub apps: Vec<Value>,
    /// Chronos jobs, parents first.
    pub jobs: Vec<Value>,
    /// The values of the secrets that the apps refer to, by source.
    pub secrets: BTreeMap<String, String>,
    /// Parts of the template that have no effect, or an unexpected one.
    pub warnings: Vec<Diagnostic>,
}

/// Where a deployed app is reached.
#[derive(Debug, Default, Clone)]
pub struct Endpoints {
    /// The addresses of its load balancers.
    pub balancers: Vec<String>,
    /// Its service ports, in the order of `publish_ports`.
    pub ports: Vec<String>,
}

/// The outputs of a deployment.
#[derive(Debug, Default)]
pub struct Outputs {
    /// Names and values, in the order of the template. Scalars are strings.
    pub values: Vec<(String, Value)>,
    /// Why values are null.
    pub warnings: Vec<Diagnostic>,
}

impl Template {
    /// Returns the template in the documents of a file, or `None` if the file is not TOSCA.
    ///
    /// # Errors
    /// The file has other documents too.
    pub fn from_documents(documents: &[Node]) -> Result<Option<Template>, Diagnostic> {
        let is_template = |it: &&Node| it.entry(VERSION_KEY).or(it.entry(TOPOLOGY_KEY)).is_some();
        let Some(document) = documents.iter().find(is_template) else {
            return Ok(None);
        };
        let mut filled = (documents.iter()).filter(|it| !matches!(it.kind, Kind::Empty));
        if let Some(second) = filled.nth(1) {
            let message = "a TOSCA template must be the only document in its file; split the file";
            return Err(Diagnostic::at(second.line, message));
        }
        let mut types = tepui_spec_file::parse_documents(include_bytes!("types.yaml"))?;
        Ok(Some(Template {
            document: document.clone(),
            built_in_types: types.remove(0),
        }))
    }

    /// Returns the names of the inputs that the template declares.
    pub fn input_names(&self) -> Vec<&str> {
        let inputs = self.section("inputs").entries().unwrap_or_default();
        inputs.into_iter().map(|(name, _)| name).collect()
    }

    /// Returns whether the template has outputs.
    pub fn has_outputs(&self) -> bool {
        !self.section("outputs").is_null()
    }

    /// Translates the template.
    ///
    /// # Errors
    /// Returns the errors of all nodes, or else of all inputs, or else of all nodes' values.
    pub fn translate(&self, settings: Settings<'_>) -> Result<Deployment, Vec<Diagnostic>> {
        let mut deployment = Deployment::default();
        let topology = Topology::read(self, settings.name, &mut deployment.warnings)?;
        // Outputs are evaluated after the deployment, which is too late to refuse the template.
        self.section("outputs").entries().map_err(|it| vec![it])?;
        let declared = self.section("inputs");
        let inputs = settings
            .inputs
            .resolve(&declared, &mut deployment.warnings)?;
        let evaluator = Evaluator::new(&topology, inputs, None);
        let workloads = topology.workloads.iter().map(|it| &topology.components[it]);
        collect(workloads.map(|it| workloads::add(&mut deployment, it, &evaluator, settings)))?;
        deployment.warnings.sort();
        deployment.warnings.dedup();
        Ok(deployment)
    }

    /// Evaluates the outputs. `endpoints` has the deployed apps by ID. An output that has no value
    /// is null, so that it does not hide the others.
    ///
    /// # Errors
    /// See [`Template::translate`].
    pub fn outputs(
        &self,
        settings: Settings<'_>,
        endpoints: &BTreeMap<String, Endpoints>,
    ) -> Result<Outputs, Vec<Diagnostic>> {
        let topology = Topology::read(self, settings.name, &mut Vec::new())?;
        let inputs = (settings.inputs).resolve(&self.section("inputs"), &mut Vec::new())?;
        let evaluator = Evaluator::new(&topology, inputs, Some(endpoints));
        let mut outputs = Outputs::default();
        for (name, output) in self.section("outputs").entries().map_err(|it| vec![it])? {
            let value = output.require("value");
            let value = value.and_then(|it| evaluator.evaluate(&it, None, 0));
            let value = value.map_err(|it| outputs.warnings.push(it));
            let value = value.map_or(Value::Null, |it| to_json(&it));
            outputs.values.push((name.to_owned(), value));
        }
        Ok(outputs)
    }

    /// Returns a section of the topology. Messages leave out the prefix that all paths share.
    fn section(&self, name: &str) -> Field<'_> {
        let topology = Field::new(&self.document, "").get(TOPOLOGY_KEY);
        Field::new(topology.node, "").get(name)
    }
}

/// Returns whether `name` can name a deployment: it is a DNS label in lowercase.
pub fn is_valid_name(name: &str) -> bool {
    (1..=63).contains(&name.len()) && to_name(name) == name
}

/// Converts text to the alphabet of deployment names and app IDs: `My_App` becomes `my-app`.
pub fn to_name(text: &str) -> String {
    let name = text.replace(|it: char| !it.is_ascii_alphanumeric(), "-");
    name.trim_matches('-').to_ascii_lowercase()
}

/// Returns what the sources of a deployment's secrets start with.
pub fn secret_prefix(name: &str) -> String {
    format!("tosca/{name}/")
}

/// Returns all values, or all distinct errors in the order of their lines.
fn collect<T>(
    results: impl Iterator<Item = Result<T, Diagnostic>>,
) -> Result<Vec<T>, Vec<Diagnostic>> {
    let mut errors = Vec::new();
    let values = results.filter_map(|it| it.map_err(|error| errors.push(error)).ok());
    let values = values.collect();
    errors.sort();
    errors.dedup();
    if errors.is_empty() {
        Ok(values)
    } else {
        Err(errors)
    }
}

fn to_json(node: &Node) -> Value {
    match &node.kind {
        Kind::Empty | Kind::Null(_) => Value::Null,
        Kind::Scalar(text) => text.as_str().into(),
        Kind::List(items) => items.iter().map(to_json).collect(),
        Kind::Map(entries) => (entries.iter())
            .map(|it| (it.key.as_str(), to_json(&it.value)))
            .collect(),
    }
}
