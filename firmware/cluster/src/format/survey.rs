//! Discovers a type's schema by deserializing dummy values until every variant has been visited.

use std::collections::BTreeMap;

use serde::de::{self, DeserializeOwned, DeserializeSeed, Visitor, value::U32Deserializer};

use super::{FormatError, SchemaCapabilities, capabilities::Name};

/// All fields and variants reachable from a type.
///
/// # Panics
/// If the type validates its input or is recursive.
pub fn survey<T: DeserializeOwned>() -> SchemaCapabilities {
    let mut walker = SchemaWalker::default();
    loop {
        walker.has_more = false;
        T::deserialize(&mut walker).expect("plain data accepts dummy values");
        if !walker.has_more {
            return walker.found;
        }
    }
}

#[derive(Default)]
struct SchemaWalker {
    found: SchemaCapabilities,
    /// The current position: the index of each enclosing field or variant.
    path: Vec<usize>,
    /// The next variant to visit, for each occurrence of an enum.
    next: BTreeMap<Vec<usize>, u32>,
    /// Whether a nested variant is still unvisited.
    has_more: bool,
}

impl SchemaWalker {
    fn fields<'de, V: Visitor<'de>>(
        &mut self,
        name: Name,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        self.found.add(name, count);
        self.parts(count, visitor)
    }

    fn parts<'de, V: Visitor<'de>>(
        &mut self,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        visitor.visit_seq(Parts { walker: self, next: 0, count })
    }
}

struct Parts<'s> {
    walker: &'s mut SchemaWalker,
    next: usize,
    count: usize,
}

impl<'de> de::SeqAccess<'de> for Parts<'_> {
    type Error = FormatError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, FormatError> {
        if self.next == self.count {
            return Ok(None);
        }
        self.walker.path.push(self.next);
        self.next += 1;
        let value = seed.deserialize(&mut *self.walker)?;
        self.walker.path.pop();
        Ok(Some(value))
    }
}

impl<'de> de::MapAccess<'de> for Parts<'_> {
    type Error = FormatError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, FormatError> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, FormatError> {
        self.walker.path.push(self.next);
        let value = seed.deserialize(&mut *self.walker);
        self.walker.path.pop();
        value
    }
}

/// One variant of an enum.
struct EnumReader<'s> {
    walker: &'s mut SchemaWalker,
    name: Name,
    index: u32,
}

impl<'de> de::EnumAccess<'de> for EnumReader<'_> {
    type Error = FormatError;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(
        self,
        seed: V,
    ) -> Result<(V::Value, Self), FormatError> {
        let variant = seed.deserialize(U32Deserializer::<FormatError>::new(self.index))?;
        Ok((variant, self))
    }
}

impl<'de> de::VariantAccess<'de> for EnumReader<'_> {
    type Error = FormatError;

    fn unit_variant(self) -> Result<(), FormatError> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(
        self,
        seed: T,
    ) -> Result<T::Value, FormatError> {
        seed.deserialize(self.walker)
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        self.walker.parts(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        self.walker.fields(self.name, fields.len(), visitor)
    }
}

/// Scalars deserialize as dummy values.
macro_rules! plain {
    ($($method:ident: $visit:ident($($value:expr)?)),* $(,)?) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormatError> {
            visitor.$visit($($value)?)
        }
    )*};
}

impl<'de> de::Deserializer<'de> for &mut SchemaWalker {
    type Error = FormatError;

    plain! {
        deserialize_any: visit_unit(),
        deserialize_ignored_any: visit_unit(),
        deserialize_identifier: visit_u32(0),
        deserialize_bool: visit_bool(false),
        deserialize_u8: visit_u8(0),
        deserialize_u16: visit_u16(0),
        deserialize_u32: visit_u32(0),
        deserialize_u64: visit_u64(0),
        deserialize_u128: visit_u128(0),
        deserialize_i8: visit_i8(0),
        deserialize_i16: visit_i16(0),
        deserialize_i32: visit_i32(0),
        deserialize_i64: visit_i64(0),
        deserialize_i128: visit_i128(0),
        deserialize_f32: visit_f32(0.0),
        deserialize_f64: visit_f64(0.0),
        deserialize_char: visit_char('\0'),
        deserialize_str: visit_str(""),
        deserialize_string: visit_str(""),
        deserialize_bytes: visit_bytes(&[]),
        deserialize_byte_buf: visit_bytes(&[]),
        deserialize_unit: visit_unit(),
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormatError> {
        visitor.visit_some(self)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormatError> {
        self.parts(1, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        self.parts(length, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        self.parts(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormatError> {
        visitor.visit_map(Parts { walker: self, next: 0, count: 1 })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        self.fields(Name { type_name: name, variant: "" }, fields.len(), visitor)
    }

    /// Visits a variant until its nested variants are exhausted, then advances.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        self.found.add(Name { type_name: name, variant: "" }, variants.len());
        let index = self.next.get(&self.path).copied().unwrap_or_default();
        let variant = variants.get(index as usize).copied().unwrap_or_default();
        let had_more = std::mem::replace(&mut self.has_more, false);
        self.path.push(index as usize);
        let choice = EnumReader { walker: self, name: Name { type_name: name, variant }, index };
        let value = visitor.visit_enum(choice)?;
        self.path.pop();
        if !self.has_more && index as usize + 1 < variants.len() {
            self.next.insert(self.path.clone(), index + 1);
            self.has_more = true;
        }
        self.has_more |= had_more;
        Ok(value)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}
