//! The `flags!` macro, which declares a binary's flags as a struct and derives the flag table from
//! it.

use super::{FlagError, FlagValue, FlagValueError, ValueKind};
use std::collections::BTreeMap;

/// Declares flags: a struct with one typed field per flag, and the table used to parse it.
///
/// An entry consists of the help text, the flag name, optionally `|` and its deprecated Mesos name,
/// and a type that implements [`FlagValue`]. It may end with a default in command-line syntax and a
/// valid range. Without a default, the type must implement `Default`: an `Option` is `None`, a
/// boolean is `false` and a list is empty.
///
/// ```
/// tepui_service::flags! {
///     /// Flags of an example daemon.
///     pub struct Flags {
///         /// Timeout for a ping to an agent.
///         pub agent_timeout | slave_timeout: std::time::Duration = "15secs" from "1secs" to "1mins",
///         /// Allowed roles. All roles are allowed if unset.
///         pub roles: Option<Vec<String>>,
///     }
/// }
/// assert_eq!(Flags::DECLARED.specs[0].alias, Some("slave_timeout"));
/// ```
#[macro_export]
macro_rules! flags {
    (
        #[doc = $about:literal]
        $public:tt $(($scope:ident))? struct $Flags:ident {$(
            $(#[doc = $help:literal])+
            pub $name:tt $(| $alias:ident)?: $type:ty
                $(= $default:literal $(from $low:literal $(to $high:literal)?)?)?,
        )*}
    ) => {
        // The compiler warns about an unread field only if the field's first and last tokens come
        // from the macro's caller, hence the type alias.
        $(#[allow(non_camel_case_types)] type $name = $type;)*

        #[doc = $about]
        #[derive(Debug, Clone)]
        $public $(($scope))? struct $Flags {$(
            $(#[doc = $help])+
            $public $name: $name,
        )*}

        impl $Flags {
            /// The table of these flags.
            $public const DECLARED: $crate::flags::DeclaredFlags<$Flags> = $crate::flags::DeclaredFlags {
                specs: &[$($crate::flags::FlagSpec {
                    name: stringify!($name),
                    alias: $crate::flags::optional(&[$(stringify!($alias))?]),
                    kind: <$type as $crate::flags::FlagValue>::KIND,
                    display: <$type as $crate::flags::FlagValue>::display,
                    default: $crate::flags::optional(&[$($default)?]),
                    min: $crate::flags::optional(&[$($($low)?)?]),
                    max: $crate::flags::optional(&[$($($($high)?)?)?]),
                    help: concat!($($help),+).trim_ascii_start(),
                }),*],
                build: |texts| $Flags {$(
                    $name: texts.parse_or_fallback(
                        stringify!($name),
                        $crate::flags!(@parse $($($low $($high)?)?)?),
                        $crate::flags!(@otherwise $($default)?),
                    ),
                )*},
            };
        }
    };
    (@parse) => { $crate::flags::FlagValue::parse };
    (@parse $low:literal $($high:literal)?) => {
        |text| $crate::flags::parse_in_range(text, $low, $crate::flags::optional(&[$($high)?]))
    };
    (@otherwise) => { Default::default };
    (@otherwise $default:literal) => { || $crate::flags::parse_default($default) };
}

/// Pairs a flag with its name: `named!(flags.port)` is `("port", &flags.port)`.
#[macro_export]
macro_rules! named {
    ($flags:ident.$name:ident) => {
        (stringify!($name), &$flags.$name)
    };
}

/// The flag table of a struct declared with [`flags!`](crate::flags!).
#[derive(Debug, Clone, Copy)]
pub struct DeclaredFlags<F> {
    /// The flags, in field order.
    pub specs: &'static [FlagSpec],
    /// Builds the struct from the raw values.
    pub build: fn(&mut RawValues) -> F,
}

/// The type-erased definition of a flag.
#[derive(Debug, Clone, Copy)]
pub struct FlagSpec {
    /// The flag's name, without leading dashes.
    pub name: &'static str,
    /// Deprecated name from older Mesos versions, still accepted.
    pub alias: Option<&'static str>,
    /// The kind of value that the flag accepts.
    pub kind: ValueKind,
    /// Formats a value for display, with secrets redacted.
    pub display: fn(&str) -> String,
    /// The default value.
    pub default: Option<&'static str>,
    /// The smallest valid value.
    pub min: Option<&'static str>,
    /// The largest valid value.
    pub max: Option<&'static str>,
    /// The `--help` text.
    pub help: &'static str,
}

/// Converts a slice of zero or one items to an `Option`.
#[doc(hidden)]
pub const fn optional(items: &[&'static str]) -> Option<&'static str> {
    match items {
        [item] => Some(item),
        _ => None,
    }
}

/// Parses a flag's default value.
///
/// # Panics
/// If the default is invalid for its type. This happens on every start, so any test catches it.
#[doc(hidden)]
pub fn parse_default<T: FlagValue>(text: &str) -> T {
    T::parse(text).unwrap_or_else(|error| panic!("invalid flag default: {error}"))
}

/// Parses a value and checks that it is in range.
///
/// # Errors
/// The value is invalid or out of range.
#[doc(hidden)]
pub fn parse_in_range<T: FlagValue + PartialOrd>(
    text: &str,
    low: &str,
    high: Option<&str>,
) -> Result<T, FlagValueError> {
    let value = T::parse(text)?;
    let in_range = value >= parse_default(low) && high.is_none_or(|it| value <= parse_default(it));
    match high {
        _ if in_range => Ok(value),
        Some(high) => Err(format!("expected {low} to {high}").into()),
        None => Err(format!("expected at least {low}").into()),
    }
}

/// The unparsed value of each flag that was set.
#[derive(Debug, Default)]
pub struct RawValues {
    /// The origin and value of each flag.
    pub(super) values: BTreeMap<&'static str, (String, String)>,
    /// Parse errors so far.
    pub(super) errors: Vec<FlagError>,
}

impl RawValues {
    /// Parses the value of a flag. If it is invalid, records the error and returns a fallback.
    pub fn parse_or_fallback<T: FlagValue>(
        &mut self,
        name: &str,
        parse: fn(&str) -> Result<T, FlagValueError>,
        fallback: fn() -> T,
    ) -> T {
        let Some((origin, text)) = self.values.get(name) else {
            return fallback();
        };
        parse(text).unwrap_or_else(|error| {
            let error = tepui_errors::chain(&*error);
            self.errors.push(FlagError::invalid_value(origin, error));
            T::error_fallback().unwrap_or_else(fallback)
        })
    }
}
