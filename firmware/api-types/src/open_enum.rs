//! Enums that are strings in JSON, and to which a later release may add values.

/// Defines an enum with the given names in JSON, and the variant `Other` for any other text.
///
/// A cluster can run several releases, so an unknown value is kept, shown and forwarded as it came.
/// The default is the empty text, which a missing field has. Values are ordered by their names.
///
/// `enum Name from Type` also converts from an enum that has the same variants.
macro_rules! open_enum {
    (
        $(#[$meta:meta])*
        pub enum $name:ident from $source:ty {
            $($(#[$variant_meta:meta])* $variant:ident = $text:literal,)+
        }
    ) => {
        open_enum! {
            $(#[$meta])*
            pub enum $name { $($(#[$variant_meta])* $variant = $text,)+ }
        }

        impl From<$source> for $name {
            fn from(value: $source) -> Self {
                match value {
                    $(<$source>::$variant => Self::$variant,)+
                }
            }
        }
    };
    (
        $(#[$meta:meta])*
        pub enum $name:ident {
            $($(#[$variant_meta:meta])* $variant:ident = $text:literal,)+
        }
    ) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        #[cfg_attr(test, derive(ts_rs::TS))]
        pub enum $name {
            $(
                $(#[$variant_meta])*
                #[doc = concat!("\n\n`", $text, "` in JSON.")]
                #[cfg_attr(test, ts(rename = $text))]
                $variant,
            )+
            /// A value that this release does not know. It is empty if the field was missing.
            #[cfg_attr(test, ts(skip))]
            Other(String),
        }

        impl $name {
            /// The name in JSON.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Other(text) => text,
                }
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text {
                    $($text => Self::$variant,)+
                    _ => Self::Other(text.to_owned()),
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl Ord for $name {
            fn cmp(&self, other: &Self) -> std::cmp::Ordering {
                self.as_str().cmp(other.as_str())
            }
        }

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
                Some(self.cmp(other))
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.pad(self.as_str())
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = <String as serde::Deserialize>::deserialize(deserializer)?;
                Ok(Self::from(text.as_str()))
            }
        }
    };
}

pub(crate) use open_enum;

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use crate::{enum_names::UpdateState, live::Update};

    #[test]
    fn a_known_name_is_its_variant() {
        let state: UpdateState = from_value(json!("rollback_paused")).unwrap();
        assert_eq!(state, UpdateState::RollbackPaused);
        assert_eq!(json!(state), "rollback_paused");
    }

    #[test]
    fn an_unknown_name_is_shown_and_forwarded_unchanged() {
        for name in ["postponed", "Paused"] {
            let update: Update = from_value(json!({"state": name})).unwrap();
            assert_eq!(update.state, UpdateState::Other(name.to_owned()));
            assert_eq!(update.state.to_string(), name);
            assert_eq!(json!(update)["state"], name);
        }
    }

    #[test]
    fn a_missing_field_is_empty() {
        let update: Update = from_value(json!({})).unwrap();
        assert_eq!(json!(update)["state"], "");
    }

    #[test]
    fn values_are_padded_and_ordered_like_their_names() {
        assert_eq!(format!("{:<8}|", UpdateState::Paused), "paused  |");
        assert!(UpdateState::Completed < UpdateState::Updating);
    }
}
