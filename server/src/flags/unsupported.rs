//! Flags of Mesos that do not exist here: which may be left out, and which stop the start.

/// What a setting means that nobody here reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Without {
    /// Nothing that keeps tasks, data or people apart changes: it is taken, with a notice.
    Harmless,
    /// The same as long as each part of the value (between commas) is one of these; any other is
    /// refused.
    Only(&'static [&'static str]),
    /// Who may do what, or what runs where, would change: the start is refused.
    Refused,
}

/// A flag of Mesos that does not exist here.
#[derive(Debug, Clone, Copy)]
pub struct Absent {
    /// As on the command line, without dashes.
    pub name: &'static str,
    /// Name in older versions of Mesos.
    pub alias: Option<&'static str>,
    /// What is done about it.
    pub without: Without,
    /// Why it can be left out, or what to do instead.
    pub reason: &'static str,
}

impl Absent {
    /// One that is taken with a notice.
    pub const fn harmless(name: &'static str, reason: &'static str) -> Absent {
        Absent {
            name,
            alias: None,
            without: Without::Harmless,
            reason,
        }
    }

    /// One that stops the start unless it says what holds here in any case.
    pub const fn only(
        name: &'static str,
        values: &'static [&'static str],
        reason: &'static str,
    ) -> Absent {
        Absent {
            without: Without::Only(values),
            ..Absent::harmless(name, reason)
        }
    }

    /// One that stops the start.
    pub const fn refused(name: &'static str, reason: &'static str) -> Absent {
        Absent {
            without: Without::Refused,
            ..Absent::harmless(name, reason)
        }
    }

    /// The row with an older name.
    #[must_use]
    pub const fn alias(mut self, alias: &'static str) -> Absent {
        self.alias = Some(alias);
        self
    }

    /// What stands in the way of this value; nothing when it may be left out.
    pub(super) fn objection(&self, value: &str) -> Option<String> {
        let parts = value.split(',').map(str::trim).filter(|it| !it.is_empty());
        let reason = self.reason;
        match self.without {
            Without::Harmless => None,
            // An empty value asks for nothing.
            Without::Refused => parts.count().gt(&0).then(|| reason.to_owned()),
            Without::Only(values) => {
                let others: Vec<&str> = parts.filter(|it| !values.contains(it)).collect();
                (!others.is_empty()).then(|| {
                    format!(
                        "{}: {reason} (only {})",
                        others.join(", "),
                        values.join(", ")
                    )
                })
            }
        }
    }
}
