//! Flags of Mesos that do not exist here: which may be left out, and which stop the start.

/// What a setting means that nobody here reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnsupportedPolicy {
    /// Nothing that keeps tasks, data or people apart changes: it is taken, with a notice.
    Ignore,
    /// The same as long as each part of the value (between commas) is one of these; any other is
    /// refused.
    AllowOnly(&'static [&'static str]),
    /// Who may do what, or what runs where, would change: the start is refused.
    Reject,
}

/// A flag of Mesos that does not exist here.
#[derive(Debug, Clone, Copy)]
pub struct UnsupportedFlag {
    /// As on the command line, without dashes.
    pub name: &'static str,
    /// Name in older versions of Mesos.
    pub alias: Option<&'static str>,
    /// What is done about it.
    pub policy: UnsupportedPolicy,
    /// Why it can be left out, or what to do instead.
    pub reason: &'static str,
}

impl UnsupportedFlag {
    /// One that is taken with a notice.
    pub const fn ignored(name: &'static str, reason: &'static str) -> UnsupportedFlag {
        UnsupportedFlag {
            name,
            alias: None,
            policy: UnsupportedPolicy::Ignore,
            reason,
        }
    }

    /// One that stops the start unless it says what holds here in any case.
    pub const fn allow_only(
        name: &'static str,
        values: &'static [&'static str],
        reason: &'static str,
    ) -> UnsupportedFlag {
        UnsupportedFlag {
            policy: UnsupportedPolicy::AllowOnly(values),
            ..UnsupportedFlag::ignored(name, reason)
        }
    }

    /// One that stops the start.
    pub const fn rejected(name: &'static str, reason: &'static str) -> UnsupportedFlag {
        UnsupportedFlag {
            policy: UnsupportedPolicy::Reject,
            ..UnsupportedFlag::ignored(name, reason)
        }
    }

    /// The row with an older name.
    #[must_use]
    pub const fn alias(mut self, alias: &'static str) -> UnsupportedFlag {
        self.alias = Some(alias);
        self
    }

    /// What stands in the way of this value; nothing when it may be left out.
    pub(super) fn rejection_reason(&self, value: &str) -> Option<String> {
        let parts = value.split(',').map(str::trim).filter(|it| !it.is_empty());
        let reason = self.reason;
        match self.policy {
            UnsupportedPolicy::Ignore => None,
            // An empty value asks for nothing.
            UnsupportedPolicy::Reject => parts.count().gt(&0).then(|| reason.to_owned()),
            UnsupportedPolicy::AllowOnly(values) => {
                let disallowed: Vec<&str> = parts.filter(|it| !values.contains(it)).collect();
                (!disallowed.is_empty()).then(|| {
                    format!(
                        "{}: {reason} (supported: {})",
                        disallowed.join(", "),
                        values.join(", ")
                    )
                })
            }
        }
    }
}
