//! Evaluates TOSCA's intrinsic functions.

use crate::{
    Endpoints,
    field::{Field, Result, advice},
    schema,
    topology::{Component, Properties, Property, Role, Topology},
};
use std::{cell::Cell, collections::BTreeMap};
use tepui_spec_file::node::{Entry, Kind, Node};

/// Maximum nesting of values and of functions that refer to each other.
const MAX_DEPTH: usize = 64;
/// Maximum memory for all evaluated values. References can make them grow exponentially.
const MAX_EVALUATED_BYTES: usize = 64 << 20;

const FUNCTIONS: &[&str] = &[
    "get_input",
    "get_property",
    "get_attribute",
    "concat",
    "join",
    "token",
];

pub(crate) struct Evaluator<'a> {
    pub topology: &'a Topology<'a>,
    inputs: BTreeMap<&'a str, Node>,
    /// The apps by ID, once they are deployed.
    endpoints: Option<&'a BTreeMap<String, Endpoints>>,
    evaluated_bytes: Cell<usize>,
}

/// The node that `SELF` refers to. Outputs have none.
type Scope<'a> = Option<&'a Component<'a>>;

impl<'a> Evaluator<'a> {
    pub fn new(
        topology: &'a Topology<'a>,
        inputs: BTreeMap<&'a str, Node>,
        endpoints: Option<&'a BTreeMap<String, Endpoints>>,
    ) -> Evaluator<'a> {
        Evaluator {
            topology,
            inputs,
            endpoints,
            evaluated_bytes: Cell::new(0),
        }
    }

    /// Returns a map of the checked values of a node's or its capability's properties.
    pub fn properties(&self, all: &Properties<'_>, node: &'a Component<'a>) -> Result<Node> {
        let entries = all.iter().map(|(name, property)| {
            let value = self.property(property, node, 0)?;
            let field = property.value.with(&value);
            field.ensure(!field.is_null() || !property.is_required, "is required")?;
            for definition in property.definitions.iter().filter(|_| !field.is_null()) {
                schema::check(&field, definition)?;
            }
            let (key, line) = ((*name).to_owned(), field.line);
            Ok(Entry { key, line, value })
        });
        let (line, kind) = (node.field.line, Kind::Map(entries.collect::<Result<_>>()?));
        Ok(Node { line, kind })
    }

    fn property(&self, it: &Property<'_>, node: &'a Component<'a>, depth: usize) -> Result<Node> {
        let value = self.evaluate(&it.value, Some(node), depth)?;
        if it.value.with(&value).is_null() {
            self.evaluate(&it.default, Some(node), depth)
        } else {
            Ok(value)
        }
    }

    /// Returns a value with its functions replaced by their results.
    pub fn evaluate(&self, field: &Field<'_>, scope: Scope<'a>, depth: usize) -> Result<Node> {
        let message = format_args!("refers to itself, or is nested over {MAX_DEPTH} levels deep");
        field.ensure(depth <= MAX_DEPTH, message)?;
        self.charge(field, field.text().map_or(0, str::len))?;
        // Keeps the path, which references would otherwise lengthen without telling more.
        let inner = |node: &Node| {
            let line = node.line;
            self.evaluate(
                &Field {
                    line,
                    ..field.with(node)
                },
                scope,
                depth + 1,
            )
        };
        let kind = match (&field.node.kind, call(field.node)) {
            (_, Some(Entry { key, value, .. })) => {
                let arguments = inner(value)?;
                let result = self.call(key, &field.with(&arguments), scope, depth + 1)?;
                return Ok(moved(&result, field.line));
            }
            (Kind::List(items), _) => Kind::List(items.iter().map(inner).collect::<Result<_>>()?),
            (Kind::Map(entries), _) => {
                let entries = entries.iter().map(|it| {
                    self.charge(field, it.key.len())?;
                    let (key, line, value) = (it.key.clone(), it.line, inner(&it.value)?);
                    Ok(Entry { key, line, value })
                });
                Kind::Map(entries.collect::<Result<_>>()?)
            }
            (kind, _) => kind.clone(),
        };
        let line = field.line;
        Ok(Node { line, kind })
    }

    fn charge(&self, field: &Field<'_>, bytes: usize) -> Result<()> {
        let total =
            (self.evaluated_bytes.get()).saturating_add(bytes.saturating_add(size_of::<Entry>()));
        self.evaluated_bytes.set(total);
        let limit = MAX_EVALUATED_BYTES >> 20;
        let message = format_args!("the template's values expand to more than {limit} MB");
        field.ensure(total <= MAX_EVALUATED_BYTES, message)
    }

    fn call(&self, name: &str, list: &Field<'_>, scope: Scope<'a>, depth: usize) -> Result<Node> {
        let arguments = match list.node.kind {
            Kind::List(_) => list.items()?,
            _ => vec![list.clone()],
        };
        let texts = |items: &[Field<'_>]| -> Result<Vec<String>> {
            let texts = items.iter().zip(1..).map(|(it, number)| match it.text() {
                Ok(text) => Ok(text.to_owned()),
                Err(_) if it.is_null() => Err(format!("part {number} of {name} has no value")),
                Err(_) => Err(format!("part {number} of {name} is a list or a map")),
            });
            texts.map(|it| it.map_err(|it| list.error(it))).collect()
        };
        let text = match (name, arguments.as_slice()) {
            ("get_input", [_, ..]) => return self.input(&texts(&arguments)?, list),
            ("get_property" | "get_attribute", [_, _, ..]) => {
                let path = texts(&arguments)?;
                let node = self.node(&path[0], scope, list)?;
                return self.lookup(node, &path[1..], name == "get_attribute", list, depth);
            }
            ("concat", parts) => texts(parts)?.concat(),
            ("join", [parts, separator @ ..]) if separator.len() <= 1 => {
                let (parts, separator) = (texts(&parts.items()?)?, texts(separator)?.concat());
                self.charge(list, parts.len().saturating_mul(separator.len()))?;
                parts.join(&separator)
            }
            ("token", [text, separator, index]) => {
                let (separator, index) = (separator.text()?, index.count()?);
                list.ensure(!separator.is_empty(), "the separator of token is empty")?;
                let token = text.text()?.split(separator).nth(index as usize);
                let missing =
                    || list.error(format!("the text has no token {index}, counted from 0"));
                token.ok_or_else(missing)?.to_owned()
            }
            _ => return Err(list.error(usage(name))),
        };
        Ok(scalar(&text))
    }

    fn input(&self, path: &[String], place: &Field<'_>) -> Result<Node> {
        let name = path[0].as_str();
        let Some(value) = self.inputs.get(name) else {
            let advice = advice(name, self.inputs.keys().copied());
            return Err(place.error(format!("input {name:?} is not declared; {advice}")));
        };
        let value = select(value, &path[1..], place)?;
        self.charge(place, size(value))?;
        Ok(value.clone())
    }

    fn node(&self, name: &str, scope: Scope<'a>, place: &Field<'_>) -> Result<&'a Component<'a>> {
        let components = &self.topology.components;
        let node = match name {
            "SELF" => scope,
            "HOST" => scope.and_then(|it| components.get(it.host?)),
            name => components.get(name),
        };
        node.ok_or_else(|| {
            let advice = advice(name, components.keys().copied());
            place.error(format!("there is no node {name:?}; {advice}"))
        })
    }

    /// Returns the property or attribute at `path`, which may start with a capability.
    fn lookup(
        &self,
        node: &'a Component<'a>,
        path: &[String],
        is_attribute: bool,
        place: &Field<'_>,
        depth: usize,
    ) -> Result<Node> {
        let first = path[0].as_str();
        if is_attribute && first == "load_balancer_ips" && node.role == Role::App {
            let addresses = &self.endpoints(node, place)?.balancers;
            let remedy = "start `tepui lb`, or pass --load-balancer ADDRESS";
            let message = format_args!("no load balancer routes to {}; {remedy}", node.id);
            place.ensure(!addresses.is_empty(), message)?;
            let kind = Kind::List(addresses.iter().map(|it| scalar(it)).collect());
            return select(&Node { line: 0, kind }, &path[1..], place).cloned();
        }
        // An app's or a job's requirement `host` leads to the capability of that name.
        let host = node.host.filter(|_| first == "host");
        let owner = host.map_or(node, |it| &self.topology.components[it]);
        let (properties, path) = match (owner.capabilities.get(first), path) {
            (Some(capability), [_, path @ ..]) if !path.is_empty() => (capability, path),
            _ if owner.properties.contains_key(first) => (&owner.properties, path),
            _ => (
                owner.capabilities.get("host").unwrap_or(&owner.properties),
                path,
            ),
        };
        let name = path[0].as_str();
        let Some(property) = properties.get(name) else {
            let advice = advice(name, properties.keys().copied());
            let message = format!(
                "{} has no property or attribute {name:?}; {advice}",
                node.name
            );
            return Err(place.error(message));
        };
        if is_attribute && name == "publish_ports" && path.get(2).is_none_or(|it| it == "target") {
            let mut ports = self.property(property, owner, depth)?;
            set_targets(&mut ports, &self.endpoints(node, place)?.ports);
            return select(&ports, &path[1..], place).cloned();
        }
        // One entry of a map may refer to another, so only the selected one is evaluated.
        let (mut field, mut rest) = (property.value.clone(), &path[1..]);
        while let ([key, others @ ..], None) = (rest, call(field.node))
            && !field.get(key).is_null()
        {
            (field, rest) = (field.get(key), others);
        }
        let value = if rest.len() == path.len() - 1 {
            self.property(property, owner, depth)?
        } else {
            self.evaluate(&field, Some(owner), depth)?
        };
        select(&value, rest, place).cloned()
    }

    /// Returns the endpoints of an app, or of the only app on a runtime.
    fn endpoints(&self, node: &Component<'_>, place: &Field<'_>) -> Result<&'a Endpoints> {
        let apps = (self.topology.components.values()).filter(|it| it.role == Role::App);
        let apps = apps.filter(|it| it.name == node.name || it.host == Some(node.name));
        let [app] = apps.collect::<Vec<_>>()[..] else {
            let remedy = "name the app instead, as in [APP, host, publish_ports, 0, target]";
            let message = format!("{} does not host exactly one app; {remedy}", node.name);
            return Err(place.error(message));
        };
        let message =
            "this attribute is known only after the deployment, so only outputs can use it";
        let endpoints = self.endpoints.and_then(|it| it.get(&app.id));
        endpoints.ok_or_else(|| place.error(message))
    }
}

/// Returns the function and its arguments if the node is a call, also of an unsupported function.
fn call(node: &Node) -> Option<&Entry> {
    let Kind::Map(entries) = &node.kind else {
        return None;
    };
    let is_function = |key: &str| FUNCTIONS.contains(&key) || key.starts_with("get_");
    (entries.first()).filter(|it| entries.len() == 1 && is_function(&it.key))
}

fn usage(function: &str) -> String {
    let arguments = match function {
        "get_input" => "NAME",
        "get_property" | "get_attribute" => "[NODE, NAME, ...]",
        "join" => "[LIST, SEPARATOR]",
        "token" => "[TEXT, SEPARATOR, INDEX]",
        _ => {
            let advice = advice(function, FUNCTIONS.iter().copied());
            return format!("function {function} is not supported; {advice}");
        }
    };
    format!("expected {function}: {arguments}")
}

/// Follows keys and indexes into a value.
fn select<'a>(value: &'a Node, path: &[String], place: &Field<'_>) -> Result<&'a Node> {
    path.iter().try_fold(value, |value, key| {
        let found = place.with(value).get(key);
        let message = format_args!("the value that it refers to has no entry {key:?}");
        place.ensure(!found.is_null(), message)?;
        Ok(found.node)
    })
}

/// Sets the `target` of each published port to its service port.
fn set_targets(published: &mut Node, service_ports: &[String]) {
    let Kind::List(published) = &mut published.kind else {
        return;
    };
    for (port, target) in published.iter_mut().zip(service_ports) {
        if let Kind::Map(entries) = &mut port.kind {
            let (key, line, value) = ("target".to_owned(), port.line, scalar(target));
            entries.retain(|it| it.key != key);
            entries.push(Entry { key, line, value });
        }
    }
}

fn scalar(text: &str) -> Node {
    let kind = Kind::Scalar(text.to_owned());
    Node { line: 0, kind }
}

fn size(node: &Node) -> usize {
    size_of::<Entry>()
        + match &node.kind {
            Kind::Empty | Kind::Null(_) => 0,
            Kind::Scalar(text) => text.len(),
            Kind::List(items) => items.iter().map(size).sum(),
            Kind::Map(entries) => (entries.iter().map(|it| it.key.len() + size(&it.value))).sum(),
        }
}

/// Copies a value to the line where it is used, which is the line that errors should name.
pub(crate) fn moved(node: &Node, line: usize) -> Node {
    let entry = |it: &Entry| {
        let (key, value) = (it.key.clone(), moved(&it.value, line));
        Entry { key, line, value }
    };
    let kind = match &node.kind {
        Kind::List(items) => Kind::List(items.iter().map(|it| moved(it, line)).collect()),
        Kind::Map(entries) => Kind::Map(entries.iter().map(entry).collect()),
        kind => kind.clone(),
    };
    Node { line, kind }
}
