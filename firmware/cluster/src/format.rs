//! The extensible encoding of objects, commands, assignments and peer messages. A cluster can mix
//! versions and a node can roll back its OS, so old and new releases must read each other's data.
//!
//! It is a serde format that identifies struct fields by position:
//!
//! ```text
//! struct  = fields: varint, bytes: varint, field, field, ...   (no bytes if there are no fields)
//! enum    = variant: varint, payload
//! the rest as in postcard: varints, length-prefixed strings and lists, 0 or 1 before an option
//! ```
//!
//! - **Add a field at the end of its struct.** It needs no default: an absent field decodes as the
//!   type's *zero* (`None`, `false`, 0, empty, the first variant), so zero must mean the behaviour
//!   from before the field existed.
//! - Trailing zero fields are omitted, so old and new nodes write the same bytes until a new field
//!   is used.
//! - Fields and variants are append-only; a test pins the existing encodings.
//!
//! [`decode`] skips unknown fields, which suits node descriptions. [`decode_strict`] rejects them,
//! which suits replicated state. [`SchemaCapabilities`] predicts which nodes would reject a value.

mod capabilities;
mod decoder;
mod encoder;
mod survey;

use serde::{Deserialize, Serialize};

pub use self::{
    capabilities::{SchemaCapabilities, SchemaUsage, Unknown},
    survey::survey,
};
use self::{decoder::Decoder, encoder::Encoder};

/// A value could not be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The input is truncated or invalid.
    #[error("corrupt data: {0}")]
    Malformed(String),
    /// The input has a field or variant that this firmware does not support.
    #[error("written by newer firmware: {0}")]
    Newer(String),
}

impl serde::ser::Error for FormatError {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self::Malformed(message.to_string())
    }
}

impl serde::de::Error for FormatError {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self::Malformed(message.to_string())
    }

    fn unknown_variant(variant: &str, _: &'static [&'static str]) -> Self {
        Self::Newer(format!("variant {variant}"))
    }
}

/// Encodes a value.
///
/// # Panics
/// If the type is not plain data: lists of unknown length have no encoding.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    try_encode(value).expect("plain data can be encoded")
}

fn try_encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, FormatError> {
    let mut encoder = Encoder::default();
    value.serialize(&mut encoder)?;
    Ok(encoder.bytes)
}

/// The fields and variants that a value uses.
///
/// # Panics
/// As [`encode`].
pub fn used<T: Serialize + ?Sized>(value: &T) -> SchemaUsage {
    let mut encoder = Encoder { used: Some(SchemaUsage::default()), ..Encoder::default() };
    value.serialize(&mut encoder).expect("plain data can be encoded");
    encoder.used.unwrap_or_default()
}

/// Decodes a value, skipping unknown fields.
///
/// # Errors
/// If the input is corrupt or has an unknown variant.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, FormatError> {
    Decoder::new(bytes, false).decode_all()
}

/// Decodes a value strictly.
///
/// # Errors
/// If the input is corrupt or has an unknown field or variant.
pub fn decode_strict<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, FormatError> {
    Decoder::new(bytes, true).decode_all()
}

/// Decodes a value from the start of postcard bytes, and returns it with the remaining bytes.
/// `field_counts` gives the number of fields that the writer's structs and variants had, by name.
pub(crate) fn take_postcard<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
    field_counts: &'a [(&'a str, usize)],
) -> Result<(T, &'a [u8]), FormatError> {
    Decoder::new(bytes, true).take_postcard(field_counts)
}

/// For `#[serde(with = "...")]`: embeds an extensible value as bytes in a fixed format.
macro_rules! embedded {
    ($(#[$doc:meta])* $name:ident, $decode:path) => {
        $(#[$doc])*
        pub mod $name {
            use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

            /// Writes the value's bytes.
            ///
            /// # Errors
            /// If the serializer refuses them.
            pub fn serialize<T: Serialize, S: Serializer>(
                value: &T,
                serializer: S,
            ) -> Result<S::Ok, S::Error> {
                let bytes = super::try_encode(value).map_err(<S::Error as ser::Error>::custom)?;
                serializer.serialize_bytes(&bytes)
            }

            /// Reads the value's bytes.
            ///
            /// # Errors
            /// If they cannot be decoded.
            pub fn deserialize<'de, T: de::DeserializeOwned, D: Deserializer<'de>>(
                deserializer: D,
            ) -> Result<T, D::Error> {
                let bytes = Vec::<u8>::deserialize(deserializer)?;
                $decode(&bytes).map_err(<D::Error as de::Error>::custom)
            }
        }
    };
}

embedded!(
    /// Rejects unknown fields; see [`decode_strict`].
    embedded_strict,
    super::decode_strict
);
embedded!(
    /// Skips the fields that this firmware does not know; see [`decode`].
    embedded,
    super::decode
);

#[cfg(test)]
mod tests;
