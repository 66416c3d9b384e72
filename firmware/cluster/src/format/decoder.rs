//! The deserializer.

use serde::de::{self, DeserializeSeed, Visitor, value::U32Deserializer};

use super::FormatError;

/// The maximum nesting depth.
const MAX_DEPTH: u8 = 64;

/// Decodes consecutive values.
#[derive(Debug)]
pub(super) struct Decoder<'a> {
    rest: &'a [u8],
    /// Set while decoding fields that the writer omitted, which read as zeros.
    is_absent: bool,
    /// Whether unknown fields are errors.
    is_strict: bool,
    depth: u8,
    /// Set when structs have no header: the number of fields of each struct and variant, by name.
    field_counts: Option<&'a [(&'a str, usize)]>,
}

impl<'a> Decoder<'a> {
    pub(super) const fn new(bytes: &'a [u8], is_strict: bool) -> Self {
        Self { rest: bytes, is_absent: false, is_strict, depth: 0, field_counts: None }
    }

    /// Decodes one value and rejects trailing bytes.
    pub(super) fn decode_all<T: de::Deserialize<'a>>(mut self) -> Result<T, FormatError> {
        let value = T::deserialize(&mut self)?;
        match self.rest.len() {
            0 => Ok(value),
            count => Err(malformed(format!("{count} trailing bytes"))),
        }
    }

    pub(super) fn take_postcard<T: de::Deserialize<'a>>(
        mut self,
        field_counts: &'a [(&'a str, usize)],
    ) -> Result<(T, &'a [u8]), FormatError> {
        self.field_counts = Some(field_counts);
        Ok((T::deserialize(&mut self)?, self.rest))
    }

    fn byte(&mut self) -> Result<u8, FormatError> {
        if self.is_absent {
            return Ok(0);
        }
        let (byte, rest) =
            self.rest.split_first().ok_or_else(|| malformed("unexpected end of data"))?;
        self.rest = rest;
        Ok(*byte)
    }

    fn take(&mut self, count: usize) -> Result<&'a [u8], FormatError> {
        let taken =
            self.rest.split_at_checked(count).ok_or_else(|| malformed("unexpected end of data"))?;
        self.rest = taken.1;
        Ok(taken.0)
    }

    fn varint<T: TryFrom<u128>>(&mut self) -> Result<T, FormatError> {
        let mut value = 0_u128;
        for shift in (0..u128::BITS).step_by(7) {
            let byte = self.byte()?;
            let bits = u128::from(byte & 0x7f);
            if bits << shift >> shift != bits {
                break;
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return T::try_from(value).map_err(|_| malformed("a number is too large"));
            }
        }
        Err(malformed("a number is too large"))
    }

    fn signed<T: TryFrom<i128>>(&mut self) -> Result<T, FormatError> {
        let value: u128 = self.varint()?;
        let value = (value >> 1).cast_signed() ^ -(value & 1).cast_signed();
        T::try_from(value).map_err(|_| malformed("a number is too large"))
    }

    /// Reads the length of a list or string. Every element takes at least one byte, because no list
    /// holds a zero-sized type.
    fn length(&mut self) -> Result<usize, FormatError> {
        let length = self.varint()?;
        if length > self.rest.len() {
            return Err(malformed("a list is longer than the remaining data"));
        }
        Ok(length)
    }

    fn text(&mut self) -> Result<&'a str, FormatError> {
        std::str::from_utf8(self.bytes()?).map_err(|_| malformed("invalid UTF-8"))
    }

    fn bytes(&mut self) -> Result<&'a [u8], FormatError> {
        let length = self.length()?;
        self.take(length)
    }

    fn nested<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, FormatError>,
    ) -> Result<T, FormatError> {
        if self.depth == MAX_DEPTH {
            return Err(malformed("nested too deeply"));
        }
        self.depth += 1;
        let value = read(self);
        self.depth -= 1;
        value
    }

    fn list<V: Visitor<'a>>(&mut self, count: usize, visitor: V) -> Result<V::Value, FormatError> {
        self.nested(|decoder| {
            let mut elements = Elements { decoder, remaining: count };
            let value = visitor.visit_seq(&mut elements)?;
            match elements.remaining {
                0 => Ok(value),
                count => Err(malformed(format!("{count} trailing elements"))),
            }
        })
    }

    /// The number of fields written for a struct, if the input has no headers.
    fn fixed_count(&self, name: &str) -> Result<Option<usize>, FormatError> {
        let Some(counts) = self.field_counts.filter(|_| !self.is_absent) else { return Ok(None) };
        let found = counts.iter().find(|(known, _)| *known == name);
        found.map(|(_, count)| Some(*count)).ok_or_else(|| FormatError::Newer(name.to_owned()))
    }

    /// Decodes a struct for which this firmware supports `known` fields.
    fn fields<V: Visitor<'a>>(
        &mut self,
        name: &str,
        fixed_count: Option<usize>,
        known: usize,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        let (written, length) = match fixed_count {
            Some(count) => (count, self.rest.len()),
            None => match self.varint()? {
                0 => (0, 0),
                count => (count, self.varint()?),
            },
        };
        let body = self.take(length)?;
        let after = std::mem::replace(&mut self.rest, body);
        let was_absent = self.is_absent;
        let value = self.nested(|decoder| {
            visitor.visit_seq(Fields { decoder, written, known, next: 0, was_absent })
        })?;
        self.is_absent = was_absent;
        if fixed_count.is_some() {
            return Ok(value);
        }
        let unread = std::mem::replace(&mut self.rest, after);
        if written > known && self.is_strict {
            return Err(FormatError::Newer(format!("{name} with {written} fields")));
        }
        if written <= known && !unread.is_empty() {
            return Err(malformed(format!("{name} is longer than its fields")));
        }
        Ok(value)
    }
}

fn malformed(message: impl Into<String>) -> FormatError {
    FormatError::Malformed(message.into())
}

struct Elements<'d, 'a> {
    decoder: &'d mut Decoder<'a>,
    remaining: usize,
}

impl<'a> de::SeqAccess<'a> for &mut Elements<'_, 'a> {
    type Error = FormatError;

    fn next_element_seed<T: DeserializeSeed<'a>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, FormatError> {
        let Some(remaining) = self.remaining.checked_sub(1) else { return Ok(None) };
        self.remaining = remaining;
        seed.deserialize(&mut *self.decoder).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.remaining)
    }
}

impl<'a> de::MapAccess<'a> for Elements<'_, 'a> {
    type Error = FormatError;

    fn next_key_seed<K: DeserializeSeed<'a>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, FormatError> {
        de::SeqAccess::next_element_seed(&mut &mut *self, seed)
    }

    fn next_value_seed<V: DeserializeSeed<'a>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, FormatError> {
        seed.deserialize(&mut *self.decoder)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.remaining)
    }
}

struct Fields<'d, 'a> {
    decoder: &'d mut Decoder<'a>,
    written: usize,
    known: usize,
    next: usize,
    was_absent: bool,
}

impl<'a> de::SeqAccess<'a> for Fields<'_, 'a> {
    type Error = FormatError;

    fn next_element_seed<T: DeserializeSeed<'a>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, FormatError> {
        if self.next == self.known {
            return Ok(None);
        }
        self.decoder.is_absent = self.was_absent || self.next >= self.written;
        self.next += 1;
        seed.deserialize(&mut *self.decoder).map(Some)
    }
}

/// Decodes an enum for which this firmware supports `known` variants.
struct EnumReader<'d, 'a> {
    decoder: &'d mut Decoder<'a>,
    name: &'static str,
    known: &'static [&'static str],
    /// The variant's name, once it is read.
    variant: &'static str,
}

impl<'a> de::EnumAccess<'a> for EnumReader<'_, 'a> {
    type Error = FormatError;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'a>>(
        self,
        seed: V,
    ) -> Result<(V::Value, Self), FormatError> {
        let index: u32 = self.decoder.varint()?;
        let Some(name) = self.known.get(index as usize) else {
            return Err(FormatError::Newer(format!("{} of kind {index}", self.name)));
        };
        let variant = seed.deserialize(U32Deserializer::<FormatError>::new(index))?;
        Ok((variant, Self { variant: name, ..self }))
    }
}

impl<'a> de::VariantAccess<'a> for EnumReader<'_, 'a> {
    type Error = FormatError;

    fn unit_variant(self) -> Result<(), FormatError> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'a>>(
        self,
        seed: T,
    ) -> Result<T::Value, FormatError> {
        seed.deserialize(self.decoder)
    }

    fn tuple_variant<V: Visitor<'a>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        self.decoder.list(length, visitor)
    }

    fn struct_variant<V: Visitor<'a>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        self.decoder.fields(
            self.name,
            self.decoder.fixed_count(self.variant)?,
            fields.len(),
            visitor,
        )
    }
}

macro_rules! numbers {
    ($($method:ident: $visit:ident => $read:expr),* $(,)?) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, FormatError> {
            visitor.$visit($read(self)?)
        }
    )*};
}

impl<'a> de::Deserializer<'a> for &mut Decoder<'a> {
    type Error = FormatError;

    numbers! {
        deserialize_u8: visit_u8 => Decoder::byte,
        deserialize_u16: visit_u16 => Decoder::varint,
        deserialize_u32: visit_u32 => Decoder::varint,
        deserialize_u64: visit_u64 => Decoder::varint,
        deserialize_u128: visit_u128 => Decoder::varint,
        deserialize_i8: visit_i8 => Decoder::signed,
        deserialize_i16: visit_i16 => Decoder::signed,
        deserialize_i32: visit_i32 => Decoder::signed,
        deserialize_i64: visit_i64 => Decoder::signed,
        deserialize_i128: visit_i128 => Decoder::signed,
        deserialize_str: visit_borrowed_str => Decoder::text,
        deserialize_string: visit_borrowed_str => Decoder::text,
        deserialize_bytes: visit_borrowed_bytes => Decoder::bytes,
        deserialize_byte_buf: visit_borrowed_bytes => Decoder::bytes,
    }

    fn deserialize_any<V: Visitor<'a>>(self, _: V) -> Result<V::Value, FormatError> {
        Err(malformed("the format is not self-describing"))
    }

    fn deserialize_ignored_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, FormatError> {
        self.deserialize_any(visitor)
    }

    fn deserialize_identifier<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, FormatError> {
        self.deserialize_any(visitor)
    }

    fn deserialize_bool<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, FormatError> {
        match self.byte()? {
            0 => visitor.visit_bool(false),
            1 => visitor.visit_bool(true),
            _ => Err(malformed("invalid boolean")),
        }
    }

    fn deserialize_f32<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, FormatError> {
        visitor.visit_f32(f32::from_bits(self.varint()?))
    }

    fn deserialize_f64<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, FormatError> {
        visitor.visit_f64(f64::from_bits(self.varint()?))
    }

    fn deserialize_char<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, FormatError> {
        let value = char::from_u32(self.varint()?).ok_or_else(|| malformed("invalid character"))?;
        visitor.visit_char(value)
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, FormatError> {
        match self.byte()? {
            0 => visitor.visit_none(),
            1 => visitor.visit_some(self),
            _ => Err(malformed("invalid option tag")),
        }
    }

    fn deserialize_unit<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, FormatError> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, FormatError> {
        let count = self.length()?;
        self.list(count, visitor)
    }

    fn deserialize_tuple<V: Visitor<'a>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        self.list(length, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        self.list(length, visitor)
    }

    fn deserialize_map<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, FormatError> {
        let count = self.length()?;
        self.nested(|decoder| visitor.visit_map(Elements { decoder, remaining: count }))
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        self.fields(name, self.fixed_count(name)?, fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FormatError> {
        visitor.visit_enum(EnumReader { decoder: self, name, known: variants, variant: "" })
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}
