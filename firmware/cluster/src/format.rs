//! The encoding of everything that grows: objects, commands, assignments, what boards say to each
//! other. Boards of different versions are members of one cluster, and a board may go back to the
//! system that it had before, so both must read what the other wrote.
//!
//! A serde format in which a struct's fields are numbered by their place:
//!
//! ```text
//! struct  = fields: varint, bytes: varint, field, field, ...      (no bytes if there are no fields)
//! enum    = variant: varint, what is in it
//! the rest as postcard has it: varints, lengths before texts and lists, 0 or 1 before an option
//! ```
//!
//! - **A new field is one line**, at the end of its struct. It needs no default: what was written
//!   without it reads as the type's *zero* (`None`, `false`, 0, empty, the first variant), so a
//!   field's zero must mean "as it was before the field existed".
//! - Fields at the end that are zero are not written: as long as nobody uses a new field, old and new
//!   boards write the same bytes.
//! - Fields and variants are only ever appended; a test holds the bytes of those that are there.
//!
//! What a reader does with a field that it does not know is its choice: [`decode`] skips it, which is
//! right for what boards tell of themselves; [`decode_whole`] refuses, which is right for what all
//! must agree on. [`Vocabulary`] tells beforehand who would refuse what.

mod decoder;
mod encoder;
mod survey;
mod vocabulary;

use serde::{Deserialize, Serialize};

use self::{decoder::Decoder, encoder::Encoder};
pub use self::{
    survey::survey,
    vocabulary::{Unknown, Used, Vocabulary},
};

/// A value could not be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The bytes end too early, or say what cannot be.
    #[error("corrupt data: {0}")]
    Malformed(String),
    /// They say something that this firmware has no word for.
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

/// The bytes of a value.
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

/// What of the vocabulary a value makes use of.
///
/// # Panics
/// As [`encode`].
pub fn used<T: Serialize + ?Sized>(value: &T) -> Used {
    let mut encoder = Encoder { used: Some(Used::default()), ..Encoder::default() };
    value.serialize(&mut encoder).expect("plain data can be encoded");
    encoder.used.unwrap_or_default()
}

/// The value of some bytes. Fields that this firmware does not know are skipped.
///
/// # Errors
/// If the bytes are damaged, or hold a variant that this firmware does not know.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, FormatError> {
    Decoder::new(bytes, false).whole()
}

/// The value of some bytes, if this firmware knows everything that they say.
///
/// # Errors
/// If the bytes are damaged, or say something that this firmware does not know.
pub fn decode_whole<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, FormatError> {
    Decoder::new(bytes, true).whole()
}

/// Decodes a value from the start of postcard bytes, and returns it with the remaining bytes.
/// `field_counts` gives the number of fields that the writer's structs and variants had, by name.
pub(crate) fn take_postcard<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
    field_counts: &'a [(&'a str, usize)],
) -> Result<(T, &'a [u8]), FormatError> {
    Decoder::new(bytes, true).take_postcard(field_counts)
}

/// For `#[serde(with = "...")]`: a value that grows, as bytes inside one that does not.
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
    /// Refuses what this firmware does not know; see [`decode_whole`].
    embedded_whole,
    super::decode_whole
);
embedded!(
    /// Skips the fields that this firmware does not know; see [`decode`].
    embedded,
    super::decode
);

#[cfg(test)]
mod tests;
