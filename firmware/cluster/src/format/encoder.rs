//! The serializer.

use serde::{Serialize, ser};

use super::{
    FormatError,
    capabilities::{Name, SchemaUsage},
};

/// Encodes consecutive values.
#[derive(Debug, Default)]
pub(super) struct Encoder {
    /// The output.
    pub(super) bytes: Vec<u8>,
    /// The fields and variants used, if tracking is enabled.
    pub(super) used: Option<SchemaUsage>,
}

impl Encoder {
    fn varint(&mut self, mut value: u128) {
        while value >= 0x80 {
            self.bytes.push(low_bits(value) | 0x80);
            value >>= 7;
        }
        self.bytes.push(low_bits(value));
    }

    fn length(&mut self, length: Option<usize>) -> Result<(), FormatError> {
        let length = length.ok_or_else(|| ser::Error::custom("a list of unknown length"))?;
        self.varint(length as u128);
        Ok(())
    }

    fn variant(&mut self, name: &'static str, index: u32, variant: &'static str) {
        self.varint(u128::from(index));
        // The first variant is the type's zero, which readers accept without knowing the type.
        if let Some(used) = &mut self.used
            && index > 0
        {
            used.record(Name { type_name: name, variant: "" }, index as usize + 1, variant);
        }
    }

    const fn fields(&mut self, type_name: &'static str, variant: &'static str) -> Fields<'_> {
        let start = self.bytes.len();
        let name = Name { type_name, variant };
        Fields { encoder: self, name, start, end: start, last: "", count: 0, seen: 0 }
    }
}

/// The lowest seven bits.
fn low_bits(value: u128) -> u8 {
    value.to_le_bytes()[0] & 0x7f
}

/// Zigzag encoding, which keeps small numbers short regardless of their sign.
const fn zigzag(value: i128) -> u128 {
    ((value << 1) ^ (value >> 127)).cast_unsigned()
}

/// A struct being encoded.
pub(super) struct Fields<'a> {
    encoder: &'a mut Encoder,
    name: Name,
    start: usize,
    /// The end offset and name of the last non-zero field, and the field count up to it.
    end: usize,
    last: &'static str,
    count: usize,
    seen: usize,
}

impl Fields<'_> {
    fn field<T: Serialize + ?Sized>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), FormatError> {
        let start = self.encoder.bytes.len();
        value.serialize(&mut *self.encoder)?;
        self.seen += 1;
        // A value is zero if all its bytes are, because every type decodes zero bytes as its zero
        // value.
        if self.encoder.bytes[start..].iter().any(|byte| *byte != 0) {
            (self.end, self.last, self.count) = (self.encoder.bytes.len(), name, self.seen);
        }
        Ok(())
    }

    fn finish(self) {
        let Self { encoder, name, start, end, last, count, .. } = self;
        encoder.bytes.truncate(end);
        let length = end - start;
        encoder.varint(count as u128);
        if count > 0 {
            encoder.varint(length as u128);
            if let Some(used) = &mut encoder.used {
                used.record(name, count, last);
            }
        }
        // Move the header, which was written last, in front of the fields.
        encoder.bytes[start..].rotate_left(length);
    }
}

macro_rules! fields {
    ($($kind:ident),*) => {$(
        impl ser::$kind for Fields<'_> {
            type Ok = ();
            type Error = FormatError;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: &'static str,
                value: &T,
            ) -> Result<(), FormatError> {
                self.field(name, value)
            }

            fn end(self) -> Result<(), FormatError> {
                self.finish();
                Ok(())
            }
        }
    )*};
}

fields!(SerializeStruct, SerializeStructVariant);

/// Implements serialization for sequence types by concatenating their elements.
macro_rules! elements {
    ($($kind:ident :: $method:ident),*) => {$(
        impl ser::$kind for &mut Encoder {
            type Ok = ();
            type Error = FormatError;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), FormatError> {
                value.serialize(&mut **self)
            }

            fn end(self) -> Result<(), FormatError> {
                Ok(())
            }
        }
    )*};
}

elements!(
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);

impl ser::SerializeMap for &mut Encoder {
    type Ok = ();
    type Error = FormatError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), FormatError> {
        key.serialize(&mut **self)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), FormatError> {
        value.serialize(&mut **self)
    }

    fn end(self) -> Result<(), FormatError> {
        Ok(())
    }
}

macro_rules! numbers {
    ($($method:ident: $kind:ty => $encode:expr),* $(,)?) => {$(
        fn $method(self, value: $kind) -> Result<(), FormatError> {
            let encode: fn($kind) -> u128 = $encode;
            self.varint(encode(value));
            Ok(())
        }
    )*};
}

impl<'a> ser::Serializer for &'a mut Encoder {
    type Ok = ();
    type Error = FormatError;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Fields<'a>;
    type SerializeStructVariant = Fields<'a>;

    numbers! {
        serialize_bool: bool => u128::from,
        serialize_u16: u16 => u128::from,
        serialize_u32: u32 => u128::from,
        serialize_u64: u64 => u128::from,
        serialize_u128: u128 => |value| value,
        serialize_i8: i8 => |value| zigzag(value.into()),
        serialize_i16: i16 => |value| zigzag(value.into()),
        serialize_i32: i32 => |value| zigzag(value.into()),
        serialize_i64: i64 => |value| zigzag(value.into()),
        serialize_i128: i128 => zigzag,
        serialize_f32: f32 => |value| value.to_bits().into(),
        serialize_f64: f64 => |value| value.to_bits().into(),
        serialize_char: char => |value| u32::from(value).into(),
    }

    /// Writes a raw byte instead of a varint, because digests and keys consist of bytes.
    fn serialize_u8(self, value: u8) -> Result<(), FormatError> {
        self.bytes.push(value);
        Ok(())
    }

    fn serialize_str(self, value: &str) -> Result<(), FormatError> {
        self.serialize_bytes(value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), FormatError> {
        self.varint(value.len() as u128);
        self.bytes.extend_from_slice(value);
        Ok(())
    }

    fn serialize_none(self) -> Result<(), FormatError> {
        self.varint(0);
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), FormatError> {
        self.varint(1);
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), FormatError> {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), FormatError> {
        Ok(())
    }

    fn serialize_unit_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
    ) -> Result<(), FormatError> {
        self.variant(name, index, variant);
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), FormatError> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), FormatError> {
        self.variant(name, index, variant);
        value.serialize(self)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Self, FormatError> {
        self.length(length)?;
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, FormatError> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, FormatError> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self, FormatError> {
        self.variant(name, index, variant);
        Ok(self)
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self, FormatError> {
        self.length(length)?;
        Ok(self)
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Fields<'a>, FormatError> {
        Ok(self.fields(name, ""))
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Fields<'a>, FormatError> {
        self.variant(name, index, variant);
        Ok(self.fields(name, variant))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}
