//! Types of flags that only Marathon has.

use tepui_server::flags::value::{FlagValue, FlagValueError, split_list};

/// Declares a type whose values are words.
macro_rules! words {
    ($(#[doc = $about:literal])+ $name:ident { $($(#[doc = $help:literal])+ $value:ident = $word:literal,)* }) => {
        $(#[doc = $about])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum $name {
            $($(#[doc = $help])+ $value,)*
        }

        impl FlagValue for $name {
            fn parse(text: &str) -> Result<Self, FlagValueError> {
                match &*text.to_lowercase() {
                    $($word => Ok($name::$value),)*
                    _ => Err(concat!("expected one of:", $(" ", $word),*).into()),
                }
            }
        }
    };
}

words! {
    /// Whose resources an app uses that does not say so.
    AcceptedRolesDefault {
        /// Those of its role and those of nobody.
        Any = "any",
        /// Those of nobody.
        Unreserved = "unreserved",
    }
}

words! {
    /// Whether new groups of the top level give their apps their name as role.
    EnforceRole {
        /// They do not.
        Off = "off",
        /// They do.
        Top = "top",
    }
}

words! {
    /// Who may run on agents with graphics processors.
    GpuScheduling {
        /// Who needs one.
        Restricted = "restricted",
        /// Everybody.
        Unrestricted = "unrestricted",
        /// The same: so it was before there was a choice.
        Undefined = "undefined",
    }
}

words! {
    /// Whose rules hold where versions of Marathon differ.
    Compatibility {
        /// Those from before apps had roles of their own.
        Lenient = "1.8",
        /// The last ones.
        Latest = "1.11",
    }
}

words! {
    /// What Marathon gave up, and can be had back.
    DeprecatedFeature {
        /// Tasks are also told as text.
        TextPlainTasks = "text_plain_tasks",
        /// Deployments come with all groups, before and after, also when nobody asks for that.
        ApiHeavyEvents = "api_heavy_events",
    }
}

/// Several of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DeprecatedFeatures(pub(crate) Vec<DeprecatedFeature>);

impl FlagValue for DeprecatedFeatures {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        split_list(text)
            .map(DeprecatedFeature::parse)
            .collect::<Result<_, _>>()
            .map(DeprecatedFeatures)
    }
}
