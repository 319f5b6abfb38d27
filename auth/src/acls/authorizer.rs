//! What holds in a process: its rules, its operators, and what is right where neither says anything.

use super::{Acls, Action, Objects, Unruled};
use crate::Principal;
use std::collections::BTreeSet;

/// Somebody may not do something; the text names the key of the rules that would allow it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Forbidden(String);

impl Forbidden {
    fn new(
        verdict: Verdict,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> Forbidden {
        let key = action.row().key;
        let who = match principal {
            Some(it) => format!("principal '{it}'"),
            None => "those without an account".to_owned(),
        };
        let what = object.map_or_else(String::new, |it| format!(" for '{it}'"));
        let hint = match verdict {
            Verdict::LeftToOperators => ": without a rule --operators names those who may",
            Verdict::Permitted | Verdict::Refused => "",
        };
        Forbidden(format!("'{key}'{what} is not permitted to {who}{hint}"))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Permitted,
    Refused,
    LeftToOperators,
}

impl Verdict {
    fn answer(
        self,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> Result<(), Forbidden> {
        match self {
            Verdict::Permitted => Ok(()),
            verdict => Err(Forbidden::new(verdict, principal, action, object)),
        }
    }
}

/// Whose accounts are operators'.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Operators {
    /// All: neither frameworks nor agents have accounts.
    #[default]
    Everybody,
    /// These principals.
    Named(BTreeSet<String>),
}

impl Operators {
    fn have(&self, name: &str) -> bool {
        match self {
            Operators::Everybody => true,
            Operators::Named(names) => names.contains(name),
        }
    }
}

/// Who may do what, as a snapshot that is replaced as a whole. The default permits everything, as
/// Mesos does without rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    acls: Option<Acls>,
    operators: Operators,
}

impl Rules {
    /// The rules of `--acls`, if it is given, and those who may do what is left to operators where
    /// no rule is about it ([`Unruled`]).
    pub fn new(acls: Option<Acls>, operators: Operators) -> Rules {
        Rules { acls, operators }
    }

    /// Whether nobody is shown less than others: then nothing has to be asked for each of a hundred
    /// thousand tasks.
    pub fn show_everything(&self) -> bool {
        self.acls.is_none()
    }

    /// Whether somebody may do something to an object; `None` stands for nobody, or nothing, in
    /// particular.
    ///
    /// # Errors
    /// He may not.
    pub fn permit(
        &self,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> Result<(), Forbidden> {
        let verdict = self.judge(principal, action, object);
        verdict.answer(principal, action, object)
    }

    /// The same as a plain answer, for what is left out in silence.
    pub fn permits(
        &self,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> bool {
        self.judge(principal, action, object) == Verdict::Permitted
    }

    /// Whether somebody may do something to whatever there is. One rule that keeps him from an object is enough
    /// where nobody knows which it is.
    ///
    /// # Errors
    /// He may not, at least to some.
    pub fn permit_all(
        &self,
        principal: Option<&Principal>,
        action: Action,
    ) -> Result<(), Forbidden> {
        let name = principal.map(Principal::as_str);
        let acls = self.acls.as_ref();
        let decided = acls.and_then(|it| it.decide_for_all(name, action));
        let verdict = self.complete(decided, name, action, None);
        verdict.answer(principal, action, None)
    }

    /// Whether there may be something to which somebody may do it: what is worth offering.
    pub fn permits_for_some(&self, principal: Option<&Principal>, action: Action) -> bool {
        let name = principal.map(Principal::as_str);
        let acls = self.acls.as_ref();
        let decided = acls.and_then(|it| it.decide_for_some(name, action));
        decided.unwrap_or_else(|| {
            // Its own is what everybody has most rights to.
            let own = name.filter(|_| action.row().objects == Objects::Principals);
            self.judge_without_rule(name, action, own) == Verdict::Permitted
        })
    }

    fn judge(
        &self,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> Verdict {
        let principal = principal.map(Principal::as_str);
        let acls = self.acls.as_ref();
        let decided = acls.and_then(|it| it.decide(principal, action, object));
        self.complete(decided, principal, action, object)
    }

    /// What the rules have decided, or what is right without one.
    fn complete(
        &self,
        decided: Option<bool>,
        principal: Option<&str>,
        action: Action,
        object: Option<&str>,
    ) -> Verdict {
        match decided {
            Some(true) => Verdict::Permitted,
            Some(false) => Verdict::Refused,
            None => self.judge_without_rule(principal, action, object),
        }
    }

    fn judge_without_rule(
        &self,
        principal: Option<&str>,
        action: Action,
        object: Option<&str>,
    ) -> Verdict {
        match (action.row().unruled, principal, self.acls.as_ref()) {
            (Unruled::Operators, Some(name), _) => match self.operators.have(name) {
                true => Verdict::Permitted,
                false => Verdict::LeftToOperators,
            },
            (Unruled::Own, Some(name), None)
                if principal != object && !self.operators.have(name) =>
            {
                Verdict::LeftToOperators
            }
            // Who needs no account cannot be told from an operator.
            (_, _, Some(acls)) if !acls.permissive => Verdict::Refused,
            _ => Verdict::Permitted,
        }
    }
}
