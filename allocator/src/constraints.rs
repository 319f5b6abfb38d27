//! Offer constraints: which agents a framework can use for a role.
//!
//! Groups of a role are alternatives; within a group every constraint must hold. Predicates on
//! text hold for attributes that are not text; what is absent satisfies the negated predicates
//! only; of several attributes of one name the first counts (behaviour of Mesos 1.11).

use crate::agents::AgentSpec;
use regex_automata::{
    meta::{BuildError, Config, Regex},
    util::syntax,
};
use tepui_model::{
    Role,
    attribute::AttributeValue,
    bounded_regex::check_complexity,
    truncate::{MAX_NAME, truncate_str},
    wire::scheduler::{
        AttributeConstraint, OfferConstraints,
        attribute_constraint::{
            predicate::Predicate as Wire,
            selector::{PseudoattributeType, Selector as WireSelector},
        },
    },
};

/// Bytes that one compiled expression may take (Mesos: `--offer_constraints_re2_max_mem` and
/// `--offer_constraints_re2_max_program_size`).
const MAX_COMPILED_REGEX_BYTES: usize = 64 << 10;

/// Expressions of one framework, and their bytes as sent. Each may take some 100 KB, and all are compiled at once.
const MAX_REGEXES: usize = 100;
const MAX_TOTAL_REGEX_BYTES: usize = 32 << 10;
/// Expressions of one that an older release has taken.
const MAX_RECOVERED_REGEXES: usize = 250;
/// With other letters than those of ASCII a few bytes can stand for a million of them: so much more each byte counts.
const NON_ASCII_COST_FACTOR: usize = 32;

/// An expression of an offer constraint that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "offer_constraints.role_constraints[{role:?}]: regular expression {expression:?} {problem}"
)]
pub struct InvalidRegexError {
    /// The role that it is for.
    pub role: String,
    /// The expression.
    pub expression: String,
    /// What is wrong about it, as a predicate.
    pub problem: String,
}

/// Checks the regular expressions of offer constraints: number, syntax, and size once compiled. They are
/// matched against the whole text, in linear time, and so have neither look-around nor
/// back-references (as RE2 in Mesos).
///
/// # Errors
/// The first expression that cannot be used.
pub fn validate_constraint_regexes(
    constraints: &OfferConstraints,
) -> Result<(), InvalidRegexError> {
    let (mut count, mut bytes) = (0, 0);
    for (role, role_constraints) in &constraints.role_constraints {
        let groups = role_constraints.groups.iter();
        for constraint in groups.flat_map(|group| &group.attribute_constraints) {
            let Some(expression) = regex_pattern(constraint) else {
                continue;
            };
            count += 1;
            bytes += match expression.is_ascii() {
                true => expression.len(),
                false => NON_ASCII_COST_FACTOR * expression.len(),
            };
            let result = match count <= MAX_REGEXES && bytes <= MAX_TOTAL_REGEX_BYTES {
                true => check_complexity(expression).and_then(|()| compile(expression)),
                false => Err(format!(
                    "exceeds the per-framework limit of {MAX_REGEXES} regular expressions or \
                     {MAX_TOTAL_REGEX_BYTES} bytes in total"
                )),
            };
            result.map_err(|problem| InvalidRegexError {
                role: role.clone(),
                expression: truncate_str(expression, MAX_NAME).into_owned(),
                problem,
            })?;
        }
    }
    Ok(())
}

/// What a constraint has a text matched against, if it does.
fn regex_pattern(constraint: &AttributeConstraint) -> Option<&str> {
    match &constraint.predicate.predicate {
        Some(Wire::TextMatches(it)) => Some(&it.regex),
        Some(Wire::TextNotMatches(it)) => Some(&it.regex),
        _ => None,
    }
}

/// Without a letter that is not one of ASCII, classes such as `\w` are those of ASCII, as with RE2. None of them is large
/// then, however it is written; and of a text in other letters a `.` is one byte.
///
/// # Errors
/// What is wrong, as a predicate.
fn compile(expression: &str) -> Result<Regex, String> {
    let config = Config::new()
        .nfa_size_limit(Some(MAX_COMPILED_REGEX_BYTES))
        .hybrid_cache_capacity(MAX_COMPILED_REGEX_BYTES)
        .utf8_empty(false)
        .onepass(false);
    let is_ascii = expression.is_ascii();
    let build = |expression: &str| {
        let syntax = syntax::Config::new().unicode(!is_ascii).utf8(false);
        let mut builder = Regex::builder();
        builder.configure(config.clone()).syntax(syntax);
        builder
            .build(expression)
            .map_err(|it| describe_build_error(&it))
    };
    // Alone first: `a)(b` would be well-formed inside the brackets.
    build(expression)?;
    build(&format!(r"\A(?:{expression})\z"))
}

fn describe_build_error(error: &BuildError) -> String {
    match (error.size_limit(), error.syntax_error()) {
        (Some(limit), _) => format!("exceeds the compiled size limit of {limit} bytes"),
        (None, Some(error)) => format!("has invalid syntax: {error}"),
        (None, None) => format!("cannot be compiled: {error}"),
    }
}

/// The constraints of one framework for one role, ready for use.
#[derive(Clone, Debug)]
pub(crate) struct RoleConstraints {
    groups: Vec<Vec<Constraint>>,
    /// Whether some constraint looks at the host's name; agents of one class differ then.
    pub(crate) uses_hostname: bool,
}

#[derive(Clone, Debug)]
struct Constraint {
    selector: Selector,
    predicate: Predicate,
}

/// Where a constraint looks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Selector {
    Attribute(String),
    Hostname,
    Region,
    Zone,
    Unknown,
}

#[derive(Clone, Debug)]
enum Predicate {
    Always,
    Exists,
    NotExists,
    Equals(String),
    NotEquals(String),
    /// Nothing for an expression that does not compile, which matches no text; such ones are
    /// refused at the door.
    Matches(ConstraintRegex),
    NotMatches(ConstraintRegex),
}

#[derive(Clone, Debug)]
struct ConstraintRegex {
    pattern: String,
    compiled: Option<Regex>,
}

/// What a selector finds.
#[derive(Clone, Copy)]
enum SelectedValue<'a> {
    Missing,
    Text(&'a str),
    NotText,
}

impl RoleConstraints {
    /// The constraints for the role; none when the role is not constrained.
    pub(crate) fn for_role(constraints: &OfferConstraints, role: &Role) -> Option<RoleConstraints> {
        let role_constraints = constraints.role_constraints.get(role.as_str())?;
        let all = role_constraints
            .groups
            .iter()
            .flat_map(|it| &it.attribute_constraints);
        if all.filter_map(regex_pattern).count() > MAX_RECOVERED_REGEXES {
            // Out of a log from before there was a bound: no agent will do.
            return Some(RoleConstraints {
                groups: Vec::new(),
                uses_hostname: false,
            });
        }
        let group = |constraints: &[AttributeConstraint]| -> Vec<Constraint> {
            constraints.iter().map(Constraint::from_wire).collect()
        };
        let groups: Vec<_> = role_constraints
            .groups
            .iter()
            .map(|it| group(&it.attribute_constraints))
            .collect();
        let uses_hostname = groups
            .iter()
            .flatten()
            .any(|it| matches!(it.selector, Selector::Hostname));
        Some(RoleConstraints {
            groups,
            uses_hostname,
        })
    }

    /// For each group a text that must be equal for the group to hold: the host's name when some
    /// constraint looks at that. None when some group has no such constraint.
    pub(crate) fn equality_keys(&self) -> Option<Vec<(&Selector, &str)>> {
        let mut keys = Vec::new();
        for group in &self.groups {
            let equal = group.iter().filter_map(|it| match &it.predicate {
                Predicate::Equals(text) => Some((&it.selector, text.as_str())),
                _ => None,
            });
            let mut usable = equal.filter(|it| !self.uses_hostname || *it.0 == Selector::Hostname);
            keys.push(usable.next()?);
        }
        Some(keys)
    }

    /// In words, the first constraint of each group that does not hold for the agent.
    pub(crate) fn describe_mismatch(&self, agent: &AgentSpec) -> String {
        let failing = |group: &Vec<Constraint>| {
            let failing = group.iter().find(|it| !it.is_satisfied_by(agent));
            failing.map_or_else(|| "a constraint".to_owned(), Constraint::describe)
        };
        let all: Vec<String> = self.groups.iter().map(failing).collect();
        all.join(", and ")
    }

    pub(crate) fn matches(&self, agent: &AgentSpec) -> bool {
        let mut groups = self.groups.iter();
        groups.any(|group| group.iter().all(|it| it.is_satisfied_by(agent)))
    }
}

impl Constraint {
    fn from_wire(constraint: &AttributeConstraint) -> Constraint {
        let selector = match &constraint.selector.selector {
            Some(WireSelector::AttributeName(name)) => Selector::Attribute(name.clone()),
            Some(WireSelector::PseudoattributeType(kind)) => {
                match PseudoattributeType::try_from(*kind) {
                    Ok(PseudoattributeType::Hostname) => Selector::Hostname,
                    Ok(PseudoattributeType::Region) => Selector::Region,
                    Ok(PseudoattributeType::Zone) => Selector::Zone,
                    Ok(PseudoattributeType::Unknown) | Err(_) => Selector::Unknown,
                }
            }
            None => Selector::Unknown,
        };
        let predicate = match &constraint.predicate.predicate {
            None => Predicate::Always,
            Some(Wire::Exists(_)) => Predicate::Exists,
            Some(Wire::NotExists(_)) => Predicate::NotExists,
            Some(Wire::TextEquals(it)) => Predicate::Equals(it.value.to_owned()),
            Some(Wire::TextNotEquals(it)) => Predicate::NotEquals(it.value.to_owned()),
            Some(Wire::TextMatches(it)) => Predicate::Matches(ConstraintRegex::new(&it.regex)),
            Some(Wire::TextNotMatches(it)) => {
                Predicate::NotMatches(ConstraintRegex::new(&it.regex))
            }
        };
        Constraint {
            selector,
            predicate,
        }
    }

    /// What it demands, in words.
    fn describe(&self) -> String {
        let name = match &self.selector {
            Selector::Attribute(name) => format!("attribute {name:?}"),
            Selector::Hostname => "HOSTNAME".to_owned(),
            Selector::Region => "REGION".to_owned(),
            Selector::Zone => "ZONE".to_owned(),
            Selector::Unknown => "an unknown selector".to_owned(),
        };
        match &self.predicate {
            Predicate::Always => format!("{name} is anything"),
            Predicate::Exists => format!("{name} exists"),
            Predicate::NotExists => format!("{name} does not exist"),
            Predicate::Equals(it) => format!("{name} is {it:?}"),
            Predicate::NotEquals(it) => format!("{name} is not {it:?}"),
            Predicate::Matches(it) => format!("{name} matches {:?}", it.pattern),
            Predicate::NotMatches(it) => format!("{name} does not match {:?}", it.pattern),
        }
    }

    fn is_satisfied_by(&self, agent: &AgentSpec) -> bool {
        let selected = self.selector.select(agent);
        // Nothing satisfies the negations, what is not text any predicate on text.
        let eval_text = |negated: bool, test: &dyn Fn(&str) -> bool| match selected {
            SelectedValue::Missing => negated,
            SelectedValue::NotText => true,
            SelectedValue::Text(text) => test(text) != negated,
        };
        match &self.predicate {
            Predicate::Always => true,
            Predicate::Exists => !matches!(selected, SelectedValue::Missing),
            Predicate::NotExists => matches!(selected, SelectedValue::Missing),
            Predicate::Equals(it) => eval_text(false, &|text| it == text),
            Predicate::NotEquals(it) => eval_text(true, &|text| it == text),
            Predicate::Matches(it) => eval_text(false, &|text| it.is_match(text)),
            Predicate::NotMatches(it) => eval_text(true, &|text| it.is_match(text)),
        }
    }
}

impl ConstraintRegex {
    fn new(pattern: &str) -> ConstraintRegex {
        ConstraintRegex {
            pattern: pattern.to_owned(),
            compiled: compile(pattern).ok(),
        }
    }

    fn is_match(&self, text: &str) -> bool {
        self.compiled.as_ref().is_some_and(|it| it.is_match(text))
    }
}

impl Selector {
    fn select<'a>(&self, agent: &'a AgentSpec) -> SelectedValue<'a> {
        let text = |text: Option<&'a str>| text.map_or(SelectedValue::Missing, SelectedValue::Text);
        let domain = agent.domain.as_ref();
        match self {
            Selector::Attribute(name) => match agent.attributes.get(name) {
                None => SelectedValue::Missing,
                Some(attribute) => match &attribute.value {
                    AttributeValue::Text(it) => SelectedValue::Text(it),
                    _ => SelectedValue::NotText,
                },
            },
            Selector::Hostname => SelectedValue::Text(&agent.hostname),
            Selector::Region => text(domain.map(|it| &*it.region)),
            Selector::Zone => text(domain.map(|it| &*it.zone)),
            Selector::Unknown => SelectedValue::Missing,
        }
    }
}
