//! Request bodies as JSON that preserves the order of object keys.
//!
//! Marathon reports errors in that order, and clients display the first one.

use indexmap::IndexMap;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, SeqAccess, Visitor},
};
use serde_json::{Number, Value};
use std::fmt;

/// A JSON value with ordered objects. For duplicate keys, the last value wins.
#[derive(Clone, Debug, PartialEq)]
pub enum OrderedJson {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// `1`, `0.5`
    Number(Number),
    /// `"a"`
    String(String),
    /// `[1, 2]`
    Array(Vec<OrderedJson>),
    /// `{"b": 1, "a": 2}`
    Object(IndexMap<String, OrderedJson>),
}

impl OrderedJson {
    /// Returns the value of an object's field.
    pub fn get(&self, name: &str) -> Option<&OrderedJson> {
        match self {
            OrderedJson::Object(fields) => {
                #[cfg(test)]
                tepui_fields::agreement::record_lookup(name, |key| fields.contains_key(key));
                fields.get(name)
            }
            _ => None,
        }
    }

    /// Returns the value if it is a string.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            OrderedJson::String(string) => Some(string),
            _ => None,
        }
    }
}

impl From<Value> for OrderedJson {
    fn from(value: Value) -> OrderedJson {
        match value {
            Value::Null => OrderedJson::Null,
            Value::Bool(flag) => OrderedJson::Bool(flag),
            Value::Number(number) => OrderedJson::Number(number),
            Value::String(string) => OrderedJson::String(string),
            Value::Array(items) => {
                OrderedJson::Array(items.into_iter().map(OrderedJson::from).collect())
            }
            Value::Object(fields) => {
                let fields = fields.into_iter();
                OrderedJson::Object(fields.map(|(key, it)| (key, it.into())).collect())
            }
        }
    }
}

impl fmt::Display for OrderedJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

impl Serialize for OrderedJson {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            OrderedJson::Null => serializer.serialize_unit(),
            OrderedJson::Bool(flag) => serializer.serialize_bool(*flag),
            OrderedJson::Number(number) => number.serialize(serializer),
            OrderedJson::String(string) => serializer.serialize_str(string),
            OrderedJson::Array(items) => serializer.collect_seq(items),
            OrderedJson::Object(fields) => serializer.collect_map(fields),
        }
    }
}

impl<'de> Deserialize<'de> for OrderedJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<OrderedJson, D::Error> {
        deserializer.deserialize_any(OrderedJsonVisitor)
    }
}

struct OrderedJsonVisitor;

impl<'de> Visitor<'de> for OrderedJsonVisitor {
    type Value = OrderedJson;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<OrderedJson, E> {
        Ok(OrderedJson::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<OrderedJson, E> {
        Ok(OrderedJson::Bool(flag))
    }

    fn visit_i64<E>(self, number: i64) -> Result<OrderedJson, E> {
        Ok(OrderedJson::Number(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<OrderedJson, E> {
        Ok(OrderedJson::Number(number.into()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<OrderedJson, E> {
        Ok(Number::from_f64(number).map_or(OrderedJson::Null, OrderedJson::Number))
    }

    fn visit_str<E>(self, string: &str) -> Result<OrderedJson, E> {
        Ok(OrderedJson::String(string.to_owned()))
    }

    fn visit_string<E>(self, string: String) -> Result<OrderedJson, E> {
        Ok(OrderedJson::String(string))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<OrderedJson, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element()? {
            items.push(item);
        }
        Ok(OrderedJson::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<OrderedJson, A::Error> {
        let mut fields = IndexMap::new();
        while let Some((key, value)) = map.next_entry()? {
            fields.insert(key, value);
        }
        Ok(OrderedJson::Object(fields))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preserves_key_order_and_keeps_last_duplicate() {
        let input = r#"{"b":[1,-2,0.5,1e400],"a":{"z":null,"y":true},"b":"x"}"#;
        assert!(serde_json::from_str::<OrderedJson>(input).is_err(), "1e400");
        let parsed: OrderedJson = serde_json::from_str(&input.replace(",1e400", "")).unwrap();
        assert_eq!(parsed.to_string(), r#"{"b":"x","a":{"z":null,"y":true}}"#);
    }
}
