//! Reads the node templates: their types, unevaluated properties, images and relationships.

use crate::{
    TOPOLOGY_KEY, Template, VERSION_KEY, collect,
    field::{ABSENT, Field, Result, advice},
    inputs::DEFINITION_KEYS,
    to_name,
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_spec_file::Diagnostic;

const MAX_NODES: usize = 1000;
/// The longest chain of `derived_from`.
const MAX_DERIVATIONS: usize = 32;

const IMAGE_TYPE: &str = "tosca.artifacts.Deployment.Image.Container.Docker";
const TEMPLATE_KEYS: &[&str] = &[
    VERSION_KEY,
    TOPOLOGY_KEY,
    "description",
    "metadata",
    "imports",
    "repositories",
    "dsl_definitions",
    "template_name",
    "template_author",
    "template_version",
    "tosca_default_namespace",
    "artifact_types",
    "capability_types",
    "data_types",
    "group_types",
    "interface_types",
    "node_types",
    "policy_types",
    "relationship_types",
];
const TOPOLOGY_KEYS: &[&str] = &[
    "description",
    "inputs",
    "node_templates",
    "outputs",
    "groups",
    "policies",
];
const NODE_KEYS: &[&str] = &[
    "type",
    "description",
    "metadata",
    "properties",
    "capabilities",
    "requirements",
    "artifacts",
];
const TYPE_KEYS: &[&str] = &[
    "derived_from",
    "version",
    "description",
    "metadata",
    "attributes",
    "properties",
    "capabilities",
    "requirements",
    "artifacts",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    App,
    Job,
    Runtime,
}

pub(crate) struct Property<'a> {
    /// The value in the node template.
    pub value: Field<'a>,
    pub default: Field<'a>,
    pub is_required: bool,
    /// Its definitions in the node's type and in the types that this derives from.
    pub definitions: Vec<Field<'a>>,
}

pub(crate) type Properties<'a> = BTreeMap<&'a str, Property<'a>>;

/// A node template, merged with its types.
pub(crate) struct Component<'a> {
    pub name: &'a str,
    /// The app's ID or the job's name.
    pub id: String,
    pub role: Role,
    pub field: Field<'a>,
    pub properties: Properties<'a>,
    pub capabilities: BTreeMap<&'a str, Properties<'a>>,
    pub image: Field<'a>,
    /// The runtime of an app or a job.
    pub host: Option<&'a str>,
    /// The parents of a job, or the dependencies of an app.
    pub needs: BTreeSet<&'a str>,
}

pub(crate) struct Topology<'a> {
    pub components: BTreeMap<&'a str, Component<'a>>,
    /// The apps and jobs, each after those that it needs.
    pub workloads: Vec<&'a str>,
}

impl<'a> Topology<'a> {
    pub fn read(
        template: &'a Template,
        deployment: &str,
        warnings: &mut Vec<Diagnostic>,
    ) -> std::result::Result<Topology<'a>, Vec<Diagnostic>> {
        let nodes = node_templates(template).map_err(|it| vec![it])?;
        let typed = nodes.into_iter().map(|(name, field)| {
            let (role, types) = resolve_type(template, &field)?;
            Ok((name, (role, types, field)))
        });
        let typed: BTreeMap<_, _> = collect(typed)?.into_iter().collect();
        check_sections(template, warnings).map_err(|it| vec![it])?;
        let roles = typed.iter().map(|(name, it)| (*name, it.0)).collect();
        let components = typed.into_iter().map(|(name, (role, types, field))| {
            let mut component = Component::new(deployment, name, role, field);
            component.merge(&types)?;
            component.connect(&roles)?;
            Ok((name, component))
        });
        let components = collect(components)?.into_iter().collect();
        let workloads = order(&components).map_err(|it| vec![it])?;
        let section = template.section("node_templates");
        let message = "has no Marathon app and no Chronos job, so there is nothing to deploy";
        (section.ensure(!workloads.is_empty(), message)).map_err(|it| vec![it])?;
        Ok(Topology {
            components,
            workloads,
        })
    }
}

fn node_templates(template: &Template) -> Result<Vec<(&str, Field<'_>)>> {
    let root = Field::new(&template.document, "");
    root.check_keys(TEMPLATE_KEYS)?;
    let version = root.require(VERSION_KEY)?;
    let is_known = version.text()?.starts_with("tosca_simple_yaml_1_");
    version.ensure(is_known, "expected tosca_simple_yaml_1_0 or a later 1_N")?;
    root.require(TOPOLOGY_KEY)?;
    let section = template.section("node_templates");
    let nodes = section.entries()?;
    let message = format!("has more than {MAX_NODES} nodes; split the template");
    section.ensure(nodes.len() <= MAX_NODES, message)?;
    Ok(nodes)
}

/// Checks the sections besides the nodes and the inputs.
fn check_sections(template: &Template, warnings: &mut Vec<Diagnostic>) -> Result<()> {
    let topology = Field::new(&template.document, "").get(TOPOLOGY_KEY);
    topology.check_keys(TOPOLOGY_KEYS)?;
    for (_, output) in template.section("outputs").entries()? {
        output.check_keys(&["value", "description", "type"])?;
    }
    for (_, group) in template.section("groups").entries()? {
        group.check_keys(&["type", "description", "metadata", "members"])?;
    }
    for (_, policy) in template.section("policies").listed_entries()? {
        let name = policy.require("type")?.text()?;
        let message = format!("policy type {name} is not supported; remove the policy");
        policy.ensure(name.ends_with("Placement"), message)?;
        warnings.push(policy.error("has no effect, because there is only one site to choose"));
    }
    Ok(())
}

/// Returns a node's role, and the definitions of its types from the built-in one to its own.
fn resolve_type<'a>(template: &'a Template, node: &Field<'a>) -> Result<(Role, Vec<Field<'a>>)> {
    let built_in = Field::new(&template.built_in_types, "");
    let declared = Field::new(&template.document, "").get("node_types");
    let field = node.require("type")?;
    let (own, mut types) = (field.text()?, Vec::new());
    let mut name = own;
    while built_in.get(name).is_null() {
        let definition = declared.get(name);
        let Some(parent) = definition.get("derived_from").optional(Field::text)? else {
            let base = (name != own).then(|| format!(", derived from {name},"));
            return Err(field.error(format!(
                "node type {own}{} is not supported; only Marathon apps, Chronos jobs and their \
                 Docker runtimes can be deployed",
                base.unwrap_or_default()
            )));
        };
        let message = format!("is derived from itself, or through over {MAX_DERIVATIONS} types");
        definition.ensure(types.len() < MAX_DERIVATIONS, message)?;
        types.insert(0, definition);
        name = parent;
    }
    types.insert(0, built_in.get(name));
    let role = match name.rsplit('.').next() {
        Some("Marathon") => Role::App,
        Some("Chronos") => Role::Job,
        _ => Role::Runtime,
    };
    Ok((role, types))
}

impl<'a> Component<'a> {
    fn new(deployment: &str, name: &'a str, role: Role, field: Field<'a>) -> Component<'a> {
        let is_foreign = |it: char| !it.is_ascii_alphanumeric() && !"_.-".contains(it);
        let id = match role {
            Role::App => {
                let labels: Vec<String> = name.split('.').map(to_name).collect();
                format!("/{deployment}/{}", labels.join("."))
            }
            _ => format!("{deployment}.{}", name.replace(is_foreign, "-")),
        };
        Component {
            name,
            id,
            role,
            image: field.get("artifacts").get("image"),
            field,
            properties: Properties::new(),
            capabilities: BTreeMap::new(),
            host: None,
            needs: BTreeSet::new(),
        }
    }

    /// Combines the definitions of the types with the values of the node template.
    fn merge(&mut self, types: &[Field<'a>]) -> Result<()> {
        let field = self.field.clone();
        field.check_keys(NODE_KEYS)?;
        let is_named =
            self.role != Role::App || self.name.split('.').all(|it| !to_name(it).is_empty());
        field.ensure(
            is_named,
            "cannot name an app; use letters, digits and hyphens",
        )?;
        for definition in types {
            definition.check_keys(TYPE_KEYS)?;
            define(&mut self.properties, definition, &field)?;
            for (name, capability) in definition.get("capabilities").entries()? {
                let place = field.get("capabilities").get(name);
                let properties = self.capabilities.entry(name).or_default();
                define(properties, &capability, &place)?;
            }
            self.read_image(definition)?;
        }
        check_properties(&self.properties, &field)?;
        let capabilities = field.get("capabilities");
        capabilities.check_keys(&Vec::from_iter(self.capabilities.keys().copied()))?;
        for (name, properties) in &self.capabilities {
            capabilities.get(name).check_keys(&["properties"])?;
            check_properties(properties, &capabilities.get(name))?;
        }
        self.read_image(&field)
    }

    /// Reads the artifact of a type or a node template, if it has one.
    fn read_image(&mut self, owner: &Field<'a>) -> Result<()> {
        let (artifacts, is_runtime) = (owner.get("artifacts"), self.role == Role::Runtime);
        artifacts.check_keys(if is_runtime { &[] } else { &["image"] })?;
        let image = artifacts.get("image");
        if image.node.is_map() {
            image.check_keys(&["type", "file", "description"])?;
            let name = image
                .get("type")
                .optional(Field::text)?
                .unwrap_or(IMAGE_TYPE);
            let message = format!("artifact type {name} is not supported; use {IMAGE_TYPE}");
            image.ensure(name == IMAGE_TYPE, message)?;
            self.image = image.require("file")?;
        } else if !image.is_null() {
            self.image = image;
        }
        Ok(())
    }

    /// Reads the requirements.
    fn connect(&mut self, roles: &BTreeMap<&'a str, Role>) -> Result<()> {
        for (name, requirement) in self.field.get("requirements").listed_entries()? {
            let (role, expected) = match (name, self.role) {
                (_, Role::Runtime) => return Err(requirement.error("is not supported; remove it")),
                ("host", _) => (Role::Runtime, "a Docker runtime"),
                ("parent_job" | "dependency", Role::Job) => (Role::Job, "a Chronos job"),
                ("dependency", Role::App) => (Role::App, "a Marathon app"),
                _ => {
                    let message =
                        "is not supported; expected host, dependency or a job's parent_job";
                    return Err(requirement.error(message));
                }
            };
            let target = if requirement.node.is_map() {
                requirement.check_keys(&["node", "capability", "relationship"])?;
                if requirement.get("relationship").node.is_map() {
                    requirement.get("relationship").check_keys(&["type"])?;
                }
                requirement.require("node")?.text()?
            } else {
                requirement.text()?
            };
            let Some(found) = roles.get(target) else {
                let advice = advice(target, roles.keys().copied());
                return Err(requirement.error(format!("there is no node {target:?}; {advice}")));
            };
            requirement.ensure(*found == role, format!("{target} is not {expected}"))?;
            if role == Role::Runtime {
                let is_first = self.host.replace(target).is_none();
                requirement.ensure(is_first, "a node has only one host; remove the others")?;
            } else {
                self.needs.insert(target);
            }
        }
        let message = "needs the requirement host, which names its Docker runtime";
        (self.field).ensure(self.role == Role::Runtime || self.host.is_some(), message)
    }
}

/// Adds the property definitions of a type or its capability. `place` is where values would be.
fn define<'a>(properties: &mut Properties<'a>, owner: &Field<'a>, place: &Field<'a>) -> Result<()> {
    let place = place.get("properties");
    for (name, definition) in owner.get("properties").entries()? {
        let property = properties.entry(name).or_insert_with(|| Property {
            value: place.get(name),
            default: place.get(name).with(&ABSENT),
            is_required: true,
            definitions: Vec::new(),
        });
        let default = if definition.node.is_map() {
            definition.check_keys(DEFINITION_KEYS)?;
            let is_required = definition.get("required").optional(Field::boolean)?;
            property.is_required = is_required.unwrap_or(property.is_required);
            property.definitions.push(definition.clone());
            definition.get("default")
        } else {
            definition
        };
        if !default.is_null() {
            property.default.node = default.node;
        }
    }
    Ok(())
}

/// Refuses the properties of a node template or its capability that no type defines.
fn check_properties(properties: &Properties<'_>, owner: &Field<'_>) -> Result<()> {
    let values = owner.get("properties");
    // The old spelling is accepted, but never suggested.
    let is_known = |it: &&str| *it != "priviliged" || values.node.entry(it).is_some();
    values.check_keys(&Vec::from_iter(properties.keys().copied().filter(is_known)))
}

/// Sorts the apps and jobs topologically, and checks that their IDs differ.
fn order<'a>(components: &BTreeMap<&'a str, Component<'a>>) -> Result<Vec<&'a str>> {
    let workloads = components.values().filter(|it| it.role != Role::Runtime);
    let mut remaining: BTreeMap<&str, _> = workloads.map(|it| (it.name, it)).collect();
    let (mut order, mut names) = (Vec::new(), BTreeMap::new());
    while let Some(&first) = remaining.values().next() {
        let is_ready = |it: &&Component<'_>| it.needs.iter().all(|it| !remaining.contains_key(it));
        let Some(ready) = remaining.values().copied().find(is_ready) else {
            let stuck = Vec::from_iter(remaining.keys().copied()).join(", ");
            let message = format!("there is a dependency cycle among {stuck}");
            return Err(first.field.error(message));
        };
        if let Some(other) = names.insert(&ready.id, ready.name) {
            let message = format!("would become {}, as {other} does; rename one", ready.id);
            return Err(ready.field.error(message));
        }
        remaining.remove(ready.name);
        order.push(ready.name);
    }
    Ok(order)
}
