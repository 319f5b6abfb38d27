//! Agent attributes: operator-defined name-value pairs.

use crate::{
    resources::{Error, Ranges, Scalar, Set, Value},
    wire,
};
use std::{fmt, sync::Arc};

/// The value of an attribute.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AttributeValue {
    /// A number with three decimal places. May be negative.
    Scalar(Scalar),
    /// Integer ranges.
    Ranges(Ranges),
    /// A set of strings.
    Set(Set),
    /// A string.
    Text(Arc<str>),
}

/// A named agent attribute.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Attribute {
    /// The name, which need not be unique.
    pub name: Arc<str>,
    /// The value.
    pub value: AttributeValue,
}

/// An agent's attributes in their original order. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attributes(Arc<[Attribute]>);

impl Attributes {
    /// Iterates over the attributes in their original order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Attribute> {
        self.0.iter()
    }

    /// Returns the first attribute named `name`. Offer constraints ignore later ones.
    pub fn get(&self, name: &str) -> Option<&Attribute> {
        self.iter().find(|it| &*it.name == name)
    }

    /// Returns whether there are no attributes.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Converts from protobuf messages.
    ///
    /// # Errors
    /// Fails if an attribute has an empty name, or a value that is invalid or does not match its
    /// type.
    pub fn from_wire(attributes: &[wire::Attribute]) -> Result<Attributes, Error> {
        let parsed: Result<_, _> = attributes.iter().map(Attribute::from_wire).collect();
        Ok(Attributes(parsed?))
    }

    /// Converts to protobuf messages.
    pub fn to_wire(&self) -> Vec<wire::Attribute> {
        self.iter().map(Attribute::to_wire).collect()
    }

    /// Parses the format of the agent's `--attributes` flag:
    /// `rack:r1;cores:8;ports:[1-2];set:{a,b}`. A value that is not a number, ranges or a set is
    /// parsed as text.
    ///
    /// # Errors
    /// Fails if an entry has no name or no value.
    pub fn parse(text: &str) -> Result<Attributes, Error> {
        let entries = text.split(';').map(str::trim).filter(|it| !it.is_empty());
        let parsed: Result<_, _> = entries.map(Attribute::parse).collect();
        Ok(Attributes(parsed?))
    }
}

impl FromIterator<Attribute> for Attributes {
    fn from_iter<I: IntoIterator<Item = Attribute>>(attributes: I) -> Attributes {
        Attributes(attributes.into_iter().collect())
    }
}

impl Attribute {
    fn parse(entry: &str) -> Result<Attribute, Error> {
        let syntax_error = |fault| Error::Attribute {
            text: entry.to_owned(),
            fault,
        };
        // Split at the first colon only, because a text value such as a URL may contain more.
        let (name, value) = entry
            .split_once(':')
            .ok_or_else(|| syntax_error("missing ':'"))?;
        let (name, value) = (name.trim(), value.trim());
        if name.is_empty() {
            return Err(syntax_error("missing name"));
        }
        if value.is_empty() {
            return Err(syntax_error("missing value"));
        }
        let text = || AttributeValue::Text(value.into());
        let value = if value.starts_with(['[', '{']) {
            match crate::resources::parse_value(name, value) {
                Ok(Value::Ranges(it)) => AttributeValue::Ranges(it),
                Ok(Value::Set(it)) => AttributeValue::Set(it),
                Ok(Value::Scalar(_)) | Err(_) => text(),
            }
        } else {
            // `inf` and `nan` are treated as text, not as numbers.
            let number = value.parse().ok().filter(|it: &f64| it.is_finite());
            match number.map(|it| Scalar::from_f64_signed(name, it)) {
                Some(Ok(it)) => AttributeValue::Scalar(it),
                Some(Err(_)) | None => text(),
            }
        };
        let name = name.into();
        Ok(Attribute { name, value })
    }

    fn from_wire(attribute: &wire::Attribute) -> Result<Attribute, Error> {
        use wire::value::Type;
        let name = attribute.name.as_str();
        if name.is_empty() {
            return Err(Error::EmptyName);
        }
        let missing = |kind| Error::ValueField {
            name: name.to_owned(),
            kind,
        };
        let value = match Type::try_from(attribute.r#type) {
            Ok(Type::Scalar) => {
                let value = attribute.scalar.as_ref().ok_or_else(|| missing("scalar"))?;
                AttributeValue::Scalar(Scalar::from_f64_signed(name, value.value)?)
            }
            Ok(Type::Ranges) => {
                let value = attribute.ranges.as_ref().ok_or_else(|| missing("ranges"))?;
                AttributeValue::Ranges(Ranges::from_wire(name, value)?)
            }
            Ok(Type::Set) => {
                let value = attribute.set.as_ref().ok_or_else(|| missing("set"))?;
                AttributeValue::Set(Set::new(name, value.item.iter().map(String::as_str))?)
            }
            Ok(Type::Text) => {
                let value = attribute.text.as_ref().ok_or_else(|| missing("text"))?;
                AttributeValue::Text(value.value.as_str().into())
            }
            Err(_) => {
                return Err(Error::Kind {
                    name: name.to_owned(),
                    kind: attribute.r#type.to_string(),
                });
            }
        };
        let name = name.into();
        Ok(Attribute { name, value })
    }

    /// Converts to the protobuf message.
    pub fn to_wire(&self) -> wire::Attribute {
        use wire::value::Type;
        let mut attribute = wire::Attribute {
            name: self.name.as_ref().to_owned(),
            ..wire::Attribute::default()
        };
        let kind = match &self.value {
            AttributeValue::Scalar(it) => {
                attribute.scalar = Some(it.to_wire());
                Type::Scalar
            }
            AttributeValue::Ranges(it) => {
                attribute.ranges = Some(it.to_wire());
                Type::Ranges
            }
            AttributeValue::Set(it) => {
                let item = it.iter().map(str::to_owned).collect();
                attribute.set = Some(wire::value::Set { item });
                Type::Set
            }
            AttributeValue::Text(it) => {
                let value = it.as_ref().to_owned();
                attribute.text = Some(wire::value::Text { value });
                Type::Text
            }
        };
        attribute.r#type = kind.into();
        attribute
    }

    /// Returns the value if it is of type TEXT.
    pub fn as_text(&self) -> Option<&str> {
        match &self.value {
            AttributeValue::Text(it) => Some(it),
            _ => None,
        }
    }
}

impl fmt::Display for AttributeValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AttributeValue::Scalar(it) => it.fmt(f),
            AttributeValue::Ranges(it) => fmt::Display::fmt(it, f),
            AttributeValue::Set(it) => it.fmt(f),
            AttributeValue::Text(it) => f.write_str(it),
        }
    }
}

impl fmt::Display for Attributes {
    /// Formats as `rack:r1; cores:8`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, it) in self.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{}:{}", it.name, it.value)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_value_types_round_trip() {
        let text = "rack:r1; cores:8; cold:-1.5; p:[1-2]; s:{a, b}; url:http://h:80; w:inf";
        let attributes = Attributes::parse(text).unwrap();
        assert_eq!(attributes.to_string(), text);
        assert_eq!(
            Attributes::parse(&attributes.to_string()).unwrap(),
            attributes
        );
        assert_eq!(
            Attributes::from_wire(&attributes.to_wire()).unwrap(),
            attributes
        );
        assert_eq!(attributes.get("rack").unwrap().as_text(), Some("r1"));
        assert_eq!(
            attributes.get("url").unwrap().as_text(),
            Some("http://h:80")
        );
        assert_eq!(attributes.get("cores").unwrap().as_text(), None);
    }

    #[test]
    fn rejects_entries_without_name_or_value() {
        for bad in ["rack", ":r1", "rack:"] {
            assert!(Attributes::parse(bad).is_err(), "{bad}");
        }
    }
}
