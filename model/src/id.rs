//! Identifier newtypes: ordered, cheap to clone, and validated by Mesos' rules when clients choose
//! them.
//!
//! Constructing an ID never fails, because IDs also come from the log and from other masters. IDs
//! chosen by clients must first pass [`validate`] or [`validate_container`].

use crate::wire;
use bytes::Bytes;
use std::{borrow::Borrow, fmt, sync::Arc};

pub use crate::role::Role;

/// The reason a client-chosen ID is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The ID is empty.
    #[error("{field} is empty; expected 1 to {max} bytes")]
    Empty {
        /// The name of the ID field.
        field: &'static str,
        /// The maximum length in bytes.
        max: usize,
    },
    /// The ID is too long to be a file name.
    #[error("{field} has {length} bytes; expected at most {max}")]
    TooLong {
        /// The name of the ID field.
        field: &'static str,
        /// The actual length in bytes.
        length: usize,
        /// The maximum length in bytes.
        max: usize,
    },
    /// The ID is `.` or `..`, which would escape the sandbox directory.
    #[error("{field} is {value:?}, which is not allowed as an id")]
    Dots {
        /// The name of the ID field.
        field: &'static str,
        /// The rejected ID.
        value: String,
    },
    /// The ID contains a control character, a path separator or another forbidden character.
    #[error("{field} {value:?} contains {character:?}, which is not allowed in an id")]
    Character {
        /// The name of the ID field.
        field: &'static str,
        /// The rejected ID.
        value: String,
        /// The first forbidden character.
        character: char,
    },
}

/// Maximum length of a client-chosen ID, equal to the file name limit.
pub const MAX_ID_BYTES: usize = 255;
/// Maximum length of a client-chosen container ID, leaving space for a file name suffix.
pub const MAX_CONTAINER_ID_BYTES: usize = 242;

/// Validates a client-chosen task, executor, framework or persistence ID: 1 to 255 bytes, not `.`
/// or `..`, and no control characters, `/` or `\`.
///
/// # Errors
/// Returns the violated rule, naming `field`.
pub fn validate(field: &'static str, value: &str) -> Result<(), Error> {
    validate_with(field, value, MAX_ID_BYTES, |it| {
        it.is_ascii_control() || it == '/' || it == '\\'
    })
}

/// Validates one component of a client-chosen container ID.
///
/// The rules of [`validate`] apply, but the limit is 242 bytes, and spaces and `.` are forbidden
/// (`.` separates the components of a nested ID).
///
/// # Errors
/// Returns the violated rule, naming `field`.
pub fn validate_container(field: &'static str, value: &str) -> Result<(), Error> {
    validate_with(field, value, MAX_CONTAINER_ID_BYTES, |it| {
        it.is_ascii_control() || matches!(it, '/' | '\\' | '.' | ' ')
    })
}

fn validate_with(
    field: &'static str,
    value: &str,
    max: usize,
    is_forbidden: fn(char) -> bool,
) -> Result<(), Error> {
    if value.is_empty() {
        return Err(Error::Empty { field, max });
    }
    if value.len() > max {
        let length = value.len();
        return Err(Error::TooLong { field, length, max });
    }
    if value == "." || value == ".." {
        let value = value.to_owned();
        return Err(Error::Dots { field, value });
    }
    match value.chars().find(|it| is_forbidden(*it)) {
        None => Ok(()),
        Some(character) => Err(Error::Character {
            field,
            value: value.to_owned(),
            character,
        }),
    }
}

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident $(=> $wire:ident)?;)*) => { $(
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash)]
        pub struct $name(Arc<str>);

        impl Ord for $name {
            /// Compares as strings, with a fast path for IDs that share an allocation.
            #[inline]
            fn cmp(&self, other: &$name) -> core::cmp::Ordering {
                if Arc::ptr_eq(&self.0, &other.0) {
                    core::cmp::Ordering::Equal
                } else {
                    self.0.cmp(&other.0)
                }
            }
        }

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &$name) -> Option<core::cmp::Ordering> {
                Some(self.cmp(other))
            }
        }

        impl $name {
            /// Returns the ID as a string slice.
            #[inline]
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// Returns the shared string, which can be stored without copying.
            pub fn as_arc(&self) -> &Arc<str> {
                &self.0
            }

            $(
                /// Converts to the protobuf message.
                pub fn to_wire(&self) -> wire::$wire {
                    wire::$wire { value: self.0.as_ref().to_owned() }
                }

                /// Converts from the protobuf message without validation.
                pub fn from_wire(id: &wire::$wire) -> $name {
                    $name(id.value.as_str().into())
                }
            )?
        }

        impl From<&str> for $name {
            fn from(value: &str) -> $name {
                $name(value.into())
            }
        }

        impl From<String> for $name {
            fn from(value: String) -> $name {
                $name(value.into())
            }
        }

        impl From<Arc<str>> for $name {
            fn from(value: Arc<str>) -> $name {
                $name(value)
            }
        }

        $(
            impl From<wire::$wire> for $name {
                fn from(id: wire::$wire) -> $name {
                    $name(id.value.into())
                }
            }

            impl From<&wire::$wire> for $name {
                fn from(id: &wire::$wire) -> $name {
                    $name::from_wire(id)
                }
            }
        )?

        impl Borrow<str> for $name {
            #[inline]
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }
    )* };
}

ids! {
    /// Identifies one leader term. A new ID is generated each time a leader recovers.
    MasterId;
    /// A framework ID: `<master id>-NNNN`.
    FrameworkId => FrameworkId;
    /// An agent ID: `<master id>-S<n>`.
    AgentId => AgentId;
    /// An offer or inverse offer ID: `<master id>-O<n>`.
    OfferId => OfferId;
    /// A task ID, chosen by the framework.
    TaskId => TaskId;
    /// An executor ID, chosen by the framework.
    ExecutorId => ExecutorId;
    /// An operation ID, set by a framework that wants operation feedback.
    OperationId => OperationId;
    /// The ID of a resource provider on an agent.
    ResourceProviderId => ResourceProviderId;
    /// A persistent volume ID, unique per role on an agent.
    PersistenceId;
    /// The identity of an authenticated client.
    Principal;
}

/// The ID of a top-level or nested container.
///
/// The string form joins the components with `.`, from outermost to innermost.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContainerId {
    /// The last component of the ID.
    pub value: Arc<str>,
    /// The parent container, if nested.
    pub parent: Option<Arc<ContainerId>>,
}

/// Maximum nesting depth read from a protobuf message. Deeper IDs lose their outermost components;
/// Mesos itself rejects much shallower nesting.
const MAX_CONTAINER_DEPTH: usize = 32;

impl ContainerId {
    /// Creates a top-level container ID.
    pub fn root(value: impl Into<Arc<str>>) -> ContainerId {
        ContainerId {
            value: value.into(),
            parent: None,
        }
    }

    /// Creates the ID of a container nested in this one.
    pub fn child(&self, value: impl Into<Arc<str>>) -> ContainerId {
        ContainerId {
            value: value.into(),
            parent: Some(Arc::new(self.clone())),
        }
    }

    /// Returns the top-level container's ID.
    pub fn outermost(&self) -> &ContainerId {
        let mut current = self;
        while let Some(parent) = &current.parent {
            current = parent;
        }
        current
    }

    /// Returns the number of ancestors.
    pub fn depth(&self) -> usize {
        std::iter::successors(self.parent.as_deref(), |it| it.parent.as_deref()).count()
    }

    /// Converts to the protobuf message.
    pub fn to_wire(&self) -> wire::ContainerId {
        wire::ContainerId {
            value: self.value.as_ref().to_owned(),
            parent: self.parent.as_ref().map(|it| Box::new(it.to_wire())),
        }
    }

    /// Converts from the protobuf message without validation.
    pub fn from_wire(id: &wire::ContainerId) -> ContainerId {
        let mut chain = Vec::new();
        let mut next = Some(id);
        while let Some(current) = next
            && chain.len() < MAX_CONTAINER_DEPTH
        {
            chain.push(current.value.as_str());
            next = current.parent.as_deref();
        }
        let mut id: Option<ContainerId> = None;
        for value in chain.into_iter().rev() {
            id = Some(ContainerId {
                value: value.into(),
                parent: id.map(Arc::new),
            });
        }
        // The chain always has at least one component.
        id.unwrap_or_else(|| ContainerId::root(""))
    }

    /// Validates every component with [`validate_container`].
    ///
    /// # Errors
    /// Returns the violated rule.
    pub fn validate(&self, field: &'static str) -> Result<(), Error> {
        let mut next = Some(self);
        while let Some(current) = next {
            validate_container(field, &current.value)?;
            next = current.parent.as_deref();
        }
        Ok(())
    }
}

impl From<&str> for ContainerId {
    fn from(value: &str) -> ContainerId {
        ContainerId::root(value)
    }
}

impl From<String> for ContainerId {
    fn from(value: String) -> ContainerId {
        ContainerId::root(value)
    }
}

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = &self.parent {
            write!(f, "{parent}.")?;
        }
        f.write_str(&self.value)
    }
}

impl fmt::Debug for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

/// A UUID that identifies a status update, operation, stream or container.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    /// Converts from raw bytes. Returns `None` unless there are exactly 16.
    pub fn from_slice(bytes: &[u8]) -> Option<Uuid> {
        bytes.try_into().ok().map(Uuid)
    }

    /// Creates a version 4 UUID from 128 random bits, supplied by a seeded hash or the I/O shell.
    pub fn from_random_bits(bits: u128) -> Uuid {
        let mut bytes = bits.to_be_bytes();
        bytes[6] = (bytes[6] & 0x0f) | 0x40;
        bytes[8] = (bytes[8] & 0x3f) | 0x80;
        Uuid(bytes)
    }

    /// Parses the hyphenated form, ignoring case.
    pub fn parse(text: &str) -> Option<Uuid> {
        let text = text.as_bytes();
        if text.len() != 36 || [8, 13, 18, 23].iter().any(|it| text[*it] != b'-') {
            return None;
        }
        let mut digits = text.iter().filter(|it| **it != b'-');
        let mut bytes = [0; 16];
        for byte in &mut bytes {
            let mut digit = || char::from(*digits.next()?).to_digit(16);
            *byte = u8::try_from(digit()? * 16 + digit()?).ok()?;
        }
        match digits.next() {
            None => Some(Uuid(bytes)),
            Some(_) => None,
        }
    }

    /// Returns the raw bytes.
    pub fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// Returns a copy of the raw bytes for use in a protobuf field.
    pub fn to_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(&self.0)
    }

    /// Converts to the protobuf message.
    pub fn to_wire(&self) -> wire::Uuid {
        wire::Uuid {
            value: self.to_bytes(),
        }
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Write the string in one call: this runs for every task, and formatting each byte
        // separately takes a microsecond.
        let mut text = [b'-'; 36];
        let positions = (0..text.len()).filter(|it| !matches!(it, 8 | 13 | 18 | 23));
        let digits = self.0.iter().flat_map(|it| [it >> 4, it & 0xf]);
        for (position, digit) in positions.zip(digits) {
            text[position] = b"0123456789abcdef"[usize::from(digit)];
        }
        f.write_str(str::from_utf8(&text).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_ids_must_be_valid_file_names() {
        for good in ["a", "task 1", "ä", "a.b", "...", &"x".repeat(255)] {
            assert_eq!(validate("task_id", good), Ok(()), "{good}");
        }
        for bad in [
            "",
            ".",
            "..",
            "a/b",
            "a\\b",
            "a\nb",
            "\u{7f}",
            &"x".repeat(256),
        ] {
            assert!(validate("task_id", bad).is_err(), "{bad:?}");
        }
        let message = validate("task_id", "a/b").unwrap_err().to_string();
        assert!(
            message.contains("task_id") && message.contains("'/'"),
            "{message}"
        );
    }

    #[test]
    fn container_ids_reject_dots_and_spaces() {
        let outer = ContainerId::root("outer");
        assert!(outer.child("inner").validate("container_id").is_ok());
        for bad in ["a.b", "a b", "", &"x".repeat(243)] {
            assert!(
                outer.child(bad).validate("container_id").is_err(),
                "{bad:?}"
            );
            let nested = ContainerId::root(bad).child("inner");
            assert!(nested.validate("container_id").is_err(), "{bad:?}");
        }
    }

    #[test]
    fn nested_container_ids_keep_their_order() {
        let id = ContainerId::root("a").child("b").child("c");
        assert_eq!(id.to_string(), "a.b.c");
        assert_eq!(id.outermost().to_string(), "a");
        assert_eq!(id.depth(), 2);
        assert_eq!(ContainerId::from_wire(&id.to_wire()), id);
    }

    #[test]
    fn uuid_round_trips_through_string() {
        let uuid = Uuid::from_random_bits(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);
        let text = uuid.to_string();
        assert_eq!(text, "01234567-89ab-4def-8123-456789abcdef");
        assert_eq!(Uuid::parse(&text), Some(uuid));
        assert_eq!(Uuid::parse(&text.to_uppercase()), Some(uuid));
        assert_eq!(Uuid::from_slice(&uuid.to_bytes()), Some(uuid));
        assert_eq!(Uuid::from_slice(&[0; 15]), None);
        for bad in [
            "",
            "0123",
            &text.replace('-', "0"),
            &text.replace('0', "-"),
            "é",
        ] {
            assert_eq!(Uuid::parse(bad), None, "{bad}");
        }
    }
}
