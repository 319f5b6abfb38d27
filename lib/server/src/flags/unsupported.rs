//! Unsupported upstream flags, which are either ignored or rejected at startup.

/// How an unsupported flag is handled when it is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnsupportedPolicy {
    /// Ignored with a notice, because it does not affect the isolation of tasks, data or users.
    Ignore,
    /// Ignored if every comma-separated part of the value is in this list; otherwise rejected.
    AllowOnly(&'static [&'static str]),
    /// Startup fails, because ignoring the flag would change authorization or task placement.
    Reject,
}

/// An upstream flag that Tepui does not support.
#[derive(Debug, Clone, Copy)]
pub struct UnsupportedFlag {
    /// The flag's name, without leading dashes.
    pub name: &'static str,
    /// Deprecated name from older Mesos versions.
    pub alias: Option<&'static str>,
    /// How the flag is handled.
    pub policy: UnsupportedPolicy,
    /// Why the flag can be ignored, or what to do instead.
    pub reason: &'static str,
}

impl UnsupportedFlag {
    /// Declares a flag that is ignored with a notice.
    pub const fn ignored(name: &'static str, reason: &'static str) -> UnsupportedFlag {
        UnsupportedFlag {
            name,
            alias: None,
            policy: UnsupportedPolicy::Ignore,
            reason,
        }
    }

    /// Declares a flag that is rejected unless it is set to `values`, which match Tepui's fixed
    /// behavior.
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

    /// Declares a flag that is rejected at startup.
    pub const fn rejected(name: &'static str, reason: &'static str) -> UnsupportedFlag {
        UnsupportedFlag {
            policy: UnsupportedPolicy::Reject,
            ..UnsupportedFlag::ignored(name, reason)
        }
    }

    /// Adds a deprecated name.
    #[must_use]
    pub const fn alias(mut self, alias: &'static str) -> UnsupportedFlag {
        self.alias = Some(alias);
        self
    }

    /// Returns why `value` is rejected, or `None` if it can be ignored.
    pub(super) fn rejection_reason(&self, value: &str) -> Option<String> {
        let parts = value.split(',').map(str::trim).filter(|it| !it.is_empty());
        let reason = self.reason;
        match self.policy {
            UnsupportedPolicy::Ignore => None,
            // An empty value enables nothing, so it is accepted.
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
