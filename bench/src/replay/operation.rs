//! Parses one input line into an allocator operation.
//!
//! Only the syntax is validated here, field by field; [`super::session`] checks the operation
//! against the current state. Unknown fields are rejected, because ignoring one would hide the
//! author's mistake.

use serde_json::{Map, Value};
use std::time::Duration;
use tepui_model::{
    AgentId, FrameworkId, Quantities, Resource, Resources, Role, Scalar,
    attribute::{Attribute, AttributeValue, Attributes},
    framework::{Capability, FrameworkCapabilities},
    id,
};

/// Upper limit for durations, far above any realistic value.
const MAX_SECONDS: f64 = 1e9;
/// Valid weights: from the allocator's resolution up to more than any real use needs.
const WEIGHT_RANGE: std::ops::RangeInclusive<f64> = 1e-6..=1e9;
/// Sanity limit on the roles of one framework.
const MAX_ROLES: usize = 1_000;
/// Maximum nesting depth of a role. Each level costs one comparison per agent visit.
const MAX_ROLE_DEPTH: usize = 1_000;
/// Sanity limit on the entries of one list or object.
const MAX_ENTRIES: usize = 1_000;

/// Identifies the resources of one framework and role on one agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AllocationKey {
    pub(super) agent: AgentId,
    pub(super) framework: FrameworkId,
    pub(super) role: Role,
}

/// The operation that one input line requests.
#[derive(Clone, Debug)]
pub(super) enum ReplayOperation {
    Agent {
        id: AgentId,
        hostname: String,
        resources: Resources,
        attributes: Attributes,
    },
    RemoveAgent(AgentId),
    Framework {
        id: FrameworkId,
        roles: Vec<Role>,
        capabilities: FrameworkCapabilities,
    },
    RemoveFramework(FrameworkId),
    Weight {
        role: Role,
        weight_micros: u64,
    },
    Quota {
        role: Role,
        guarantees: Quantities,
        limits: Quantities,
    },
    /// Applies to one role, or to all if `None`.
    Suppress(FrameworkId, Option<Role>),
    Revive(FrameworkId, Option<Role>),
    Use {
        key: AllocationKey,
        resources: Resources,
        refuse_for: Option<Duration>,
    },
    Decline {
        key: AllocationKey,
        resources: Option<Resources>,
        refuse_for: Option<Duration>,
    },
    Release {
        key: AllocationKey,
        resources: Resources,
    },
    Cycle {
        advance: Duration,
    },
}

const OPERATION_NAMES: &str = "agent, remove_agent, framework, remove_framework, weight, quota, \
                          suppress, revive, use, decline, release, cycle";

/// Parses one line.
///
/// # Errors
/// Returns a message that names the invalid field and the expected value.
pub(super) fn parse_operation(text: &str) -> Result<ReplayOperation, String> {
    let value: Value =
        serde_json::from_str(text.trim()).map_err(|error| json_error_message(&error))?;
    let Value::Object(fields) = value else {
        return Err("expected an object, such as {\"op\":\"cycle\"}".to_owned());
    };
    let mut fields = LineFieldReader(fields);
    let name = fields.string("op")?;
    let operation = match name.as_str() {
        "agent" => {
            let id = fields.agent("id")?;
            ReplayOperation::Agent {
                hostname: if fields.has("hostname") {
                    fields.string("hostname")?
                } else {
                    id.as_str().to_owned()
                },
                id,
                resources: fields.resources("resources")?,
                attributes: fields.attributes()?,
            }
        }
        "remove_agent" => ReplayOperation::RemoveAgent(fields.agent("id")?),
        "framework" => ReplayOperation::Framework {
            id: fields.framework("id")?,
            roles: fields.roles()?,
            capabilities: fields.capabilities()?,
        },
        "remove_framework" => ReplayOperation::RemoveFramework(fields.framework("id")?),
        "weight" => ReplayOperation::Weight {
            role: fields.role("role")?,
            weight_micros: fields.weight()?,
        },
        "quota" => parse_quota(&mut fields)?,
        "suppress" => {
            ReplayOperation::Suppress(fields.framework("framework")?, fields.optional_role()?)
        }
        "revive" => {
            ReplayOperation::Revive(fields.framework("framework")?, fields.optional_role()?)
        }
        "use" => ReplayOperation::Use {
            key: fields.allocation_key()?,
            resources: fields.resources("resources")?,
            refuse_for: fields.seconds("refuse_s")?,
        },
        "decline" => ReplayOperation::Decline {
            key: fields.allocation_key()?,
            resources: if fields.has("resources") {
                Some(fields.resources("resources")?)
            } else {
                None
            },
            refuse_for: fields.seconds("refuse_s")?,
        },
        "release" => ReplayOperation::Release {
            key: fields.allocation_key()?,
            resources: fields.resources("resources")?,
        },
        "cycle" => ReplayOperation::Cycle {
            advance: fields.seconds("advance_s")?.unwrap_or_default(),
        },
        other => {
            return Err(format!(
                "op is {other:?}; expected one of {OPERATION_NAMES}"
            ));
        }
    };
    fields.reject_unknown_fields(&name)?;
    Ok(operation)
}

/// Formats a JSON syntax error without serde's line number, which is always 1 because each line is
/// parsed separately.
fn json_error_message(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let cause = text
        .rsplit_once(" at line")
        .map_or(text.as_str(), |it| it.0);
    format!("invalid JSON: {cause} at column {}", error.column())
}

fn parse_quota(fields: &mut LineFieldReader) -> Result<ReplayOperation, String> {
    let role = fields.role("role")?;
    let guarantees = fields.quantities("guarantees")?;
    let limits = fields.quantities("limits")?;
    for (name, limit) in limits.iter() {
        let guarantee = guarantees.get(name);
        if guarantee > limit {
            let (guarantee, limit) = (guarantee.as_f64(), limit.as_f64());
            return Err(format!(
                "guarantees.{name} is {guarantee}, which exceeds its limit {limit}"
            ));
        }
    }
    Ok(ReplayOperation::Quota {
        role,
        guarantees,
        limits,
    })
}

/// The fields of a line that have not been read yet.
struct LineFieldReader(Map<String, Value>);

/// Formats a value for an error message, truncated to 80 characters.
fn excerpt(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(80) {
        Some((at, _)) => format!("{}...", &text[..at]),
        None => text,
    }
}

impl LineFieldReader {
    fn has(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|it| !it.is_null())
    }

    fn take(&mut self, name: &str) -> Result<Value, String> {
        match self.0.remove(name) {
            None | Some(Value::Null) => Err(format!("{name} is missing")),
            Some(it) => Ok(it),
        }
    }

    fn string(&mut self, name: &str) -> Result<String, String> {
        match self.take(name)? {
            Value::String(it) => Ok(it),
            other => Err(format!("{name} is {}; expected a string", excerpt(&other))),
        }
    }

    fn number(&mut self, name: &str) -> Result<f64, String> {
        let value = self.take(name)?;
        let number = value.as_f64().filter(|it| it.is_finite());
        number.ok_or_else(|| format!("{name} is {}; expected a number", excerpt(&value)))
    }

    fn id(&mut self, name: &'static str) -> Result<String, String> {
        let text = self.string(name)?;
        id::validate(name, &text).map_err(|error| error.to_string())?;
        Ok(text)
    }

    fn agent(&mut self, name: &'static str) -> Result<AgentId, String> {
        Ok(AgentId::from(self.id(name)?))
    }

    fn framework(&mut self, name: &'static str) -> Result<FrameworkId, String> {
        Ok(FrameworkId::from(self.id(name)?))
    }

    fn role(&mut self, name: &str) -> Result<Role, String> {
        parse_role(&self.string(name)?)
    }

    fn optional_role(&mut self) -> Result<Option<Role>, String> {
        if self.has("role") {
            self.role("role").map(Some)
        } else {
            Ok(None)
        }
    }

    fn allocation_key(&mut self) -> Result<AllocationKey, String> {
        Ok(AllocationKey {
            agent: self.agent("agent")?,
            framework: self.framework("framework")?,
            role: self.role("role")?,
        })
    }

    fn string_list(
        &mut self,
        name: &str,
        max_entries: usize,
    ) -> Result<Option<Vec<String>>, String> {
        if !self.has(name) {
            return Ok(None);
        }
        let value = self.take(name)?;
        let type_error =
            |it: &Value| format!("{name} is {}; expected a list of strings", excerpt(it));
        let Value::Array(items) = value else {
            return Err(type_error(&value));
        };
        if items.len() > max_entries {
            return Err(format!(
                "{name} has {} entries; expected at most {max_entries}",
                items.len()
            ));
        }
        let into_string = |it: Value| match it {
            Value::String(it) => Ok(it),
            other => Err(type_error(&other)),
        };
        items
            .into_iter()
            .map(into_string)
            .collect::<Result<_, _>>()
            .map(Some)
    }

    /// Reads `roles`, which defaults to `*`.
    fn roles(&mut self) -> Result<Vec<Role>, String> {
        let Some(names) = self.string_list("roles", MAX_ROLES)? else {
            return Ok(vec![Role::star()]);
        };
        if names.is_empty() {
            return Err(
                "roles is empty; list at least one role, or omit the field to use *".to_owned(),
            );
        }
        let mut roles: Vec<Role> = Vec::new();
        for name in names {
            let role = parse_role(&name)?;
            if roles.contains(&role) {
                return Err(format!("roles contains {name:?} twice"));
            }
            roles.push(role);
        }
        Ok(roles)
    }

    fn capabilities(&mut self) -> Result<FrameworkCapabilities, String> {
        let names = self
            .string_list("capabilities", MAX_ENTRIES)?
            .unwrap_or_default();
        let parse = |it: &String| {
            Capability::from_str_name(it).ok_or_else(|| {
                format!("capabilities contains {it:?}, which is not a Mesos framework capability")
            })
        };
        names.iter().map(parse).collect()
    }

    fn weight(&mut self) -> Result<u64, String> {
        let weight = self.number("weight")?;
        if !WEIGHT_RANGE.contains(&weight) {
            let (min, max) = (WEIGHT_RANGE.start(), WEIGHT_RANGE.end());
            return Err(format!(
                "weight is {weight}; expected a number from {min} to {max}"
            ));
        }
        // The range check guarantees that the result fits in a `u64`.
        Ok((weight * 1e6).round() as u64)
    }

    fn seconds(&mut self, name: &str) -> Result<Option<Duration>, String> {
        if !self.has(name) {
            return Ok(None);
        }
        let seconds = self.number(name)?;
        if !(0.0..=MAX_SECONDS).contains(&seconds) {
            return Err(format!(
                "{name} is {seconds}; expected a number from 0 to {MAX_SECONDS}"
            ));
        }
        Ok(Some(Duration::from_secs_f64(seconds)))
    }

    fn object(&mut self, name: &str) -> Result<Map<String, Value>, String> {
        match self.take(name)? {
            Value::Object(it) if it.len() <= MAX_ENTRIES => Ok(it),
            Value::Object(it) => Err(format!(
                "{name} has {} entries; expected at most {MAX_ENTRIES}",
                it.len()
            )),
            other => Err(format!("{name} is {}; expected an object", excerpt(&other))),
        }
    }

    fn resources(&mut self, name: &str) -> Result<Resources, String> {
        let mut resources = Resources::new();
        for (key, value) in self.object(name)? {
            resources.push(parse_resource(name, &key, &value)?);
        }
        Ok(resources)
    }

    fn quantities(&mut self, field: &str) -> Result<Quantities, String> {
        let mut quantities = Quantities::new();
        if !self.has(field) {
            return Ok(quantities);
        }
        for (name, value) in self.object(field)? {
            let number = value.as_f64();
            let number = number.ok_or_else(|| {
                format!("{field}.{name} is {}; expected a number", excerpt(&value))
            })?;
            if !is_valid_name(&name) {
                return Err(invalid_name_message(field, &name));
            }
            let amount = Scalar::from_f64(&name, number).map_err(|error| error.to_string())?;
            quantities.insert(&name, amount);
        }
        Ok(quantities)
    }

    fn attributes(&mut self) -> Result<Attributes, String> {
        if !self.has("attributes") {
            return Ok(Attributes::default());
        }
        let parse = |(name, value): (String, Value)| {
            let value = match &value {
                Value::String(it) => AttributeValue::Text(it.as_str().into()),
                Value::Number(it) => {
                    let number = it.as_f64().unwrap_or(f64::NAN);
                    let scalar = Scalar::from_f64_signed(&name, number);
                    AttributeValue::Scalar(scalar.map_err(|error| error.to_string())?)
                }
                other => {
                    let value_excerpt = excerpt(other);
                    return Err(format!(
                        "attributes.{name} is {value_excerpt}; expected a string or a number"
                    ));
                }
            };
            if name.is_empty() {
                return Err("attributes has an empty name".to_owned());
            }
            let name = name.as_str().into();
            Ok(Attribute { name, value })
        };
        self.object("attributes")?.into_iter().map(parse).collect()
    }

    /// Fails if any field was not read.
    fn reject_unknown_fields(&self, operation: &str) -> Result<(), String> {
        match self.0.keys().next() {
            None => Ok(()),
            Some(name) => Err(format!("{operation} has no field {name:?}")),
        }
    }
}

fn parse_role(name: &str) -> Result<Role, String> {
    let depth = name.split('/').count();
    if depth > MAX_ROLE_DEPTH {
        return Err(format!(
            "the role has {depth} levels; expected at most {MAX_ROLE_DEPTH}"
        ));
    }
    Role::new(name).map_err(|error| error.to_string())
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "_-.".contains(it);
    !name.is_empty() && name.chars().all(is_allowed)
}

fn invalid_name_message(field: &str, name: &str) -> String {
    format!(
        "{field} contains the invalid name {name:?}; expected letters, digits, '_', '-' and '.', \
         followed by a role in parentheses for a reserved resource"
    )
}

/// Parses one resource. The key is `name`, or `name(role)` for a reservation. The value is a
/// number, or a string with ranges or a set in the `--resources` syntax.
fn parse_resource(field: &str, key: &str, value: &Value) -> Result<Resource, String> {
    let (name, reserved) = match key.split_once('(') {
        None => (key, None),
        Some((name, rest)) => (name, rest.strip_suffix(')')),
    };
    if !is_valid_name(name) || key.contains('(') && reserved.is_none() {
        return Err(invalid_name_message(field, key));
    }
    if let Some(it) = reserved {
        parse_role(it)?;
    }
    let text = match value {
        Value::Number(it) => it.to_string(),
        Value::String(it) if !it.contains(';') => it.clone(),
        other => {
            let value_excerpt = excerpt(other);
            return Err(format!(
                "{field}.{key} is {value_excerpt}; expected a number, or a string such as \
                 \"[1-5]\""
            ));
        }
    };
    let resources =
        Resources::parse(&format!("{key}:{text}"), "*").map_err(|error| error.to_string())?;
    // `Resources::parse` drops empty resources.
    let first = resources.iter().next().cloned();
    Ok(first.unwrap_or_else(|| Resource::scalar(name, Scalar::ZERO)))
}
