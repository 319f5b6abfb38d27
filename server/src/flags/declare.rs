//! How a binary declares its flags: a struct with a field each, which is their table as well.

use super::{FlagError, FlagValue, FlagValueError, ValueKind};
use std::collections::BTreeMap;

/// Declares flags: a struct with a typed field each, and the table by which it is filled.
///
/// An entry has the flag's help, its name as on the command line, behind `|` its name in older
/// versions of Mesos, its type, which reads the text ([`Value`]), and, as on the command line, the
/// value when nothing is given, with bounds if there are any. Without that value a type has to have
/// one of its own: an `Option` is `None`, a switch `false`, a list empty.
///
/// ```
/// tepui_server::flags! {
///     /// The flags of a door.
///     pub struct Flags {
///         /// How long the door stays open.
///         pub open_time | slam_time: std::time::Duration = "15secs" from "1secs" to "1mins",
///         /// Who may pass; everybody when not given.
///         pub guests: Option<Vec<String>>,
///     }
/// }
/// assert_eq!(Flags::DECLARED.rows[0].alias, Some("slam_time"));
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
        // Only of a field whose first and last word are the caller's does the compiler say that
        // nobody reads it.
        $(#[allow(non_camel_case_types)] type $name = $type;)*

        #[doc = $about]
        #[derive(Debug, Clone)]
        $public $(($scope))? struct $Flags {$(
            $(#[doc = $help])+
            $public $name: $name,
        )*}

        impl $Flags {
            /// The same as a table.
            $public const DECLARED: $crate::flags::DeclaredFlags<$Flags> = $crate::flags::DeclaredFlags {
                specs: &[$($crate::flags::FlagSpec {
                    name: stringify!($name),
                    alias: $crate::flags::optional(&[$(stringify!($alias))?]),
                    kind: <$type as $crate::flags::FlagValue>::KIND,
                    display: <$type as $crate::flags::FlagValue>::display,
                    default: $crate::flags::optional(&[$($default)?]),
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

/// A flag with its name: `named!(flags.port)` is `("port", &flags.port)`.
#[macro_export]
macro_rules! named {
    ($flags:ident.$name:ident) => {
        (stringify!($name), &$flags.$name)
    };
}

/// The flags of a struct that [`flags!`](crate::flags!) declares.
#[derive(Debug, Clone, Copy)]
pub struct DeclaredFlags<F> {
    /// In the order of the fields.
    pub specs: &'static [FlagSpec],
    /// Fills the struct.
    pub build: fn(&mut RawValues) -> F,
}

/// What is known of a flag without its type.
#[derive(Debug, Clone, Copy)]
pub struct FlagSpec {
    /// As on the command line, without dashes.
    pub name: &'static str,
    /// Name in older versions of Mesos, still taken.
    pub alias: Option<&'static str>,
    /// What may be given for the value.
    pub kind: ValueKind,
    /// Its text as others may see it.
    pub display: fn(&str) -> String,
    /// Value when nothing is given.
    pub default: Option<&'static str>,
    /// For `--help`.
    pub help: &'static str,
}

/// The one item, if there is one.
#[doc(hidden)]
pub const fn optional(items: &[&'static str]) -> Option<&'static str> {
    match items {
        [item] => Some(item),
        _ => None,
    }
}

/// The value of a default.
///
/// # Panics
/// When it is none of its type: at every start, so that no test can miss it.
#[doc(hidden)]
pub fn parse_default<T: FlagValue>(text: &str) -> T {
    T::parse(text).unwrap_or_else(|error| panic!("invalid flag default: {error}"))
}

/// Reads a value that has bounds.
///
/// # Errors
/// It is none, or out of them.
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

/// The texts that were given, by flag, on their way to their types.
#[derive(Debug, Default)]
pub struct RawValues {
    /// Each with the place where it was given.
    pub(super) values: BTreeMap<&'static str, (String, String)>,
    /// What cannot be used.
    pub(super) errors: Vec<FlagError>,
}

impl RawValues {
    /// The value of a flag. One that is none is written down, and replaced.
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
