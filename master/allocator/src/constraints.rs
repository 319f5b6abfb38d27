//! Offer constraints, which restrict the agents offered to a framework in a role.
//!
//! A role's groups are alternatives; within a group, every constraint must hold. As in Mesos 1.11,
//! text predicates always hold for non-text attributes, a missing attribute satisfies only the
//! negated predicates, and the first of several attributes with the same name is used.

use crate::agents::AgentSpec;
use regex_automata::{
    meta::{BuildError, Config, Regex},
    util::syntax,
};
use tepui_model::{
    Role,
    attribute::AttributeValue,
    bounded_regex::{check_case_folding, check_complexity},
    truncate::{MAX_NAME, truncate_str},
    wire::scheduler::{
        AttributeConstraint, OfferConstraints,
        attribute_constraint::{
            predicate::Predicate as Wire,
            selector::{PseudoattributeType, Selector as WireSelector},
        },
    },
};

/// Maximum size of one compiled regex (Mesos: `--offer_constraints_re2_max_mem` and
/// `--offer_constraints_re2_max_program_size`).
const MAX_COMPILED_REGEX_BYTES: usize = 64 << 10;

/// Limits on the number of regexes per framework and on their total source length. Each can take
/// about 100 KB, and all are compiled at once.
const MAX_REGEXES: usize = 100;
const MAX_TOTAL_REGEX_BYTES: usize = 32 << 10;
/// Maximum number of regexes per role in constraints that an older release accepted and stored.
const MAX_RECOVERED_REGEXES: usize = 250;
/// Factor applied to the length of a non-ASCII pattern, in which a few bytes can denote a million
/// characters.
const NON_ASCII_COST_FACTOR: usize = 32;

/// An invalid regular expression in an offer constraint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "offer_constraints.role_constraints[{role:?}]: regular expression {expression:?} {problem}"
)]
pub struct InvalidRegexError {
    /// The role that the constraint applies to.
    pub role: String,
    /// The regular expression, truncated if long.
    pub expression: String,
    /// The cause, phrased to follow the expression in a sentence.
    pub problem: String,
}

/// Validates the number, syntax and compiled size of the regular expressions in offer constraints.
/// They match the whole string in linear time, so look-around and backreferences are unsupported
/// (as with RE2 in Mesos).
///
/// # Errors
/// Returns the first invalid expression.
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
            bytes += if expression.is_ascii() {
                expression.len()
            } else {
                NON_ASCII_COST_FACTOR * expression.len()
            };
            let result = if count > MAX_REGEXES {
                Err(format!(
                    "exceeds the per-framework limit of {MAX_REGEXES} regular expressions"
                ))
            } else if bytes > MAX_TOTAL_REGEX_BYTES {
                Err(format!(
                    "exceeds the per-framework limit of {MAX_TOTAL_REGEX_BYTES} bytes in total (a \
                     pattern with non-ASCII characters counts {NON_ASCII_COST_FACTOR} times)"
                ))
            } else {
                check_complexity(expression).and_then(|()| compile(expression))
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

/// Returns the constraint's regex pattern, if it has one.
fn regex_pattern(constraint: &AttributeConstraint) -> Option<&str> {
    match &constraint.predicate.predicate {
        Some(Wire::TextMatches(it)) => Some(&it.regex),
        Some(Wire::TextNotMatches(it)) => Some(&it.regex),
        _ => None,
    }
}

/// Compiles a pattern, anchored to match the whole string.
///
/// An all-ASCII pattern is compiled without Unicode support, so classes such as `\w` are
/// ASCII-only, as in RE2. No class can then be large, and `.` matches a single byte of non-ASCII
/// input.
///
/// # Errors
/// Returns the cause, phrased to follow the expression in a sentence.
fn compile(expression: &str) -> Result<Regex, String> {
    let config = Config::new()
        .nfa_size_limit(Some(MAX_COMPILED_REGEX_BYTES))
        .hybrid_cache_capacity(MAX_COMPILED_REGEX_BYTES)
        .utf8_empty(false)
        .onepass(false);
    let is_ascii = expression.is_ascii();
    check_case_folding(expression, !is_ascii)?;
    let build = |expression: &str| {
        let syntax = syntax::Config::new().unicode(!is_ascii).utf8(false);
        let mut builder = Regex::builder();
        builder.configure(config.clone()).syntax(syntax);
        builder
            .build(expression)
            .map_err(|it| describe_build_error(&it))
    };
    // Compile the bare pattern first: `a)(b` would be valid inside the wrapping group.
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

/// The compiled offer constraints of one framework in one role.
#[derive(Clone, Debug)]
pub(crate) struct RoleConstraints {
    groups: Vec<Vec<Constraint>>,
    /// Whether any constraint refers to the hostname. If so, the result can differ within an agent
    /// class.
    pub(crate) uses_hostname: bool,
}

#[derive(Clone, Debug)]
struct Constraint {
    selector: Selector,
    predicate: Predicate,
}

/// The agent property that a constraint tests.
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
    /// A pattern that does not compile matches no string. Such patterns are normally rejected by
    /// API validation.
    Matches(ConstraintRegex),
    NotMatches(ConstraintRegex),
}

#[derive(Clone, Debug)]
struct ConstraintRegex {
    pattern: String,
    compiled: Option<Regex>,
}

/// The value of a selector on one agent.
#[derive(Clone, Copy)]
enum SelectedValue<'a> {
    Missing,
    Text(&'a str),
    NotText,
}

impl RoleConstraints {
    /// Compiles the constraints for `role`. Returns `None` if the role is unconstrained.
    pub(crate) fn for_role(constraints: &OfferConstraints, role: &Role) -> Option<RoleConstraints> {
        let role_constraints = constraints.role_constraints.get(role.as_str())?;
        let all = role_constraints
            .groups
            .iter()
            .flat_map(|it| &it.attribute_constraints);
        if all.filter_map(regex_pattern).count() > MAX_RECOVERED_REGEXES {
            // Recovered from a log written by a release without the limit: match no agent.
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

    /// Returns, for each group, a selector and the value that it must equal. Only hostname keys are
    /// used if any constraint refers to the hostname. Returns `None` if some group has no such
    /// equality constraint.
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

    /// Describes the first constraint of each group that the agent fails. The groups are
    /// alternatives.
    pub(crate) fn describe_mismatch(&self, agent: &AgentSpec) -> String {
        let failing = |group: &Vec<Constraint>| {
            let failing = group.iter().find(|it| !it.is_satisfied_by(agent));
            failing.map_or_else(|| "a constraint".to_owned(), Constraint::describe)
        };
        let all: Vec<String> = self.groups.iter().map(failing).collect();
        all.join(", or ")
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

    /// Describes the constraint for users.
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
        // A missing value satisfies the negated predicates; a non-text value satisfies every text
        // predicate.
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

#[cfg(test)]
mod tests {
    use super::compile;

    #[test]
    fn ascii_patterns_use_no_unicode_tables() {
        assert!(compile("(?i)rac[a-z]").unwrap().is_match("RACK"));
        assert!(!compile("(?i)k").unwrap().is_match("\u{212a}"));
        assert!(!compile(r"\d").unwrap().is_match("\u{661}"));
        for refused in [r"\p{L}", "(?iu)[a-z]", "(?i)[a-\u{fc}]"] {
            assert!(compile(refused).is_err(), "{refused}");
        }
    }
}
