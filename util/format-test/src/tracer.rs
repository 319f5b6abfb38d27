//! A JSON deserializer that reports declared and used names to a [`Coverage`].

use crate::Coverage;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer, VariantAccess,
    Visitor,
    value::{MapDeserializer, SeqDeserializer},
};
use serde_json::{Error, Value};
use std::any::type_name;

pub(crate) struct Tracer<'a> {
    value: Value,
    coverage: &'a Coverage,
}

impl<'a> Tracer<'a> {
    pub(crate) fn new(value: Value, coverage: &'a Coverage) -> Tracer<'a> {
        Tracer { value, coverage }
    }

    /// An empty option, list or map hides its element type, so one sample must fill it.
    fn require_content<T>(&self, has_content: bool) {
        let item = format!("non-empty {}", type_name::<T>());
        self.coverage.record(item, has_content);
    }

    /// Flattened structs and untagged or internally tagged enums do not declare their names.
    fn reject_untraceable<T>(&self) {
        let name = type_name::<T>();
        let item = format!("{name} cannot be traced: check it with assert_fields_vary instead");
        self.coverage.record(item, false);
    }

    fn visit_fields<'de, V: Visitor<'de>>(
        self,
        owner: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        for field in fields {
            let item = format!("field {owner}.{field}");
            self.coverage.record(item, !self.value[field].is_null());
        }
        self.visit_object(visitor)
    }

    fn visit_object<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Value::Object(entries) = self.value else {
            return Err(Error::custom(format!("{} is not an object", self.value)));
        };
        let trace = |value| Tracer::new(value, self.coverage);
        let entries = entries.into_iter();
        let entries = entries.map(|(key, value)| (trace(Value::String(key)), trace(value)));
        MapDeserializer::new(entries).deserialize_any(visitor)
    }

    fn visit_array<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Value::Array(items) = self.value else {
            return Err(Error::custom(format!("{} is not an array", self.value)));
        };
        let items = items.into_iter();
        let items = items.map(|item| Tracer::new(item, self.coverage));
        SeqDeserializer::new(items).deserialize_any(visitor)
    }
}

impl<'de> IntoDeserializer<'de, Error> for Tracer<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! forward_to_value {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.value.$method(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Tracer<'_> {
    type Error = Error;

    forward_to_value! {
        deserialize_bool deserialize_char deserialize_f32 deserialize_f64
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
        deserialize_unit deserialize_identifier deserialize_ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.reject_untraceable::<V::Value>();
        self.value.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.require_content::<V::Value>(!self.value.is_null());
        match self.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.require_content::<V::Value>(self.value.get(0).is_some());
        self.visit_array(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !type_name::<V::Value>().contains("Map<") {
            self.reject_untraceable::<V::Value>();
        }
        let entries = self.value.as_object();
        self.require_content::<V::Value>(entries.is_some_and(|entries| !entries.is_empty()));
        self.visit_object(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.visit_array(visitor)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.visit_array(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.visit_fields(type_name::<V::Value>(), fields, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let tagged = match self.value {
            Value::String(name) => Some((name, Value::Null)),
            Value::Object(entries) if entries.len() == 1 => entries.into_iter().next(),
            _ => None,
        };
        let (name, content) = tagged.ok_or_else(|| Error::custom("expected an enum variant"))?;
        for variant in variants {
            let item = format!("variant {}::{variant}", type_name::<V::Value>());
            self.coverage.record(item, *variant == name);
        }
        let content = Tracer::new(content, self.coverage);
        visitor.visit_enum(VariantTracer { name, content })
    }
}

struct VariantTracer<'a> {
    name: String,
    content: Tracer<'a>,
}

impl<'de> EnumAccess<'de> for VariantTracer<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(Value::from(self.name.as_str()))?, self))
    }
}

impl<'de> VariantAccess<'de> for VariantTracer<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        serde_json::from_value(self.content.value)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.content)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.content.visit_array(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let owner = format!("{}::{}", type_name::<V::Value>(), self.name);
        self.content.visit_fields(&owner, fields, visitor)
    }
}
