//! Encoding of Kafka's messages, which the macro `messages!` declares.
//!
//! Decoding never panics, and reserves no memory for a count that the bytes do not back. Byte strings are slices of
//! the request, and large ones are not copied into a response either.

#[cfg(test)]
pub(crate) mod oracle;
mod reader;
mod values;
mod writer;

pub use reader::{DecodeError, ITEMS_MAX, Reader};
pub use values::{EmptyArray, Records, Uuid};
pub use writer::Writer;

/// A message, or the type of a field.
pub trait Wire: Sized {
    /// Decodes a value in the reader's version.
    fn read(reader: &mut Reader) -> Result<Self, DecodeError>;
    /// Encodes the value in the writer's version.
    fn write(&self, writer: &mut Writer);
}

/// A struct that `messages!` declared.
pub trait Structure: Wire {}

/// Declares structs with their fields in the order of the wire: `name: Type [versions, tag N] = default`. Everything
/// after the type is optional. A field has its default in the versions that lack it.
macro_rules! messages {
    (@or $otherwise:expr) => { $otherwise };
    (@or $otherwise:expr, $given:expr) => { $given };
    (@plain $version:expr) => { true };
    (@plain $version:expr, $versions:pat) => { matches!($version, $versions) };
    (@plain $version:expr, $versions:pat, $tag:literal) => { false };
    ($(
        $(#[$meta:meta])*
        struct $name:ident $(<$item:ident>)? {$(
            $(#[$field_meta:meta])*
            $field:ident: $type:ty $([$versions:pat $(, tag $tag:literal)?])? $(= $default:expr)?
        ),* $(,)?}
    )*) => {$(
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "Kafka's protocol guide defines the messages")]
        pub struct $name $(<$item>)? {
            $($(#[$field_meta])* pub $field: $type,)*
        }

        impl $(<$item>)? Default for $name $(<$item>)? {
            fn default() -> Self {
                Self { $($field: $crate::codec::messages!(@or Default::default() $(, $default)?),)* }
            }
        }

        impl $(<$item: $crate::codec::Wire>)? $crate::codec::Structure for $name $(<$item>)? {}

        impl $(<$item: $crate::codec::Wire>)? $crate::codec::Wire for $name $(<$item>)? {
            fn read(reader: &mut $crate::codec::Reader) -> Result<Self, $crate::codec::DecodeError> {
                let mut message = Self::default();
                $(if $crate::codec::messages!(@plain reader.version() $(, $versions $(, $tag)?)?) {
                    message.$field = $crate::codec::Wire::read(reader)?;
                })*
                reader.tagged(&mut |_tag, _reader| {
                    $($($(if _tag == $tag && matches!(_reader.version(), $versions) {
                        message.$field = $crate::codec::Wire::read(_reader)?;
                    })?)?)*
                    Ok(())
                })?;
                Ok(message)
            }

            fn write(&self, writer: &mut $crate::codec::Writer) {
                $(if $crate::codec::messages!(@plain writer.version() $(, $versions $(, $tag)?)?) {
                    $crate::codec::Wire::write(&self.$field, writer);
                })*
                let tagged = [$($($(
                    (matches!(writer.version(), $versions) && self.$field != Self::default().$field)
                        .then(|| ($tag, writer.nested(&self.$field))),
                )?)?)*];
                writer.tagged(&tagged);
            }
        }

        #[cfg(test)]
        impl $(<$item: $crate::codec::oracle::Sample>)? $crate::codec::oracle::Sample for $name $(<$item>)? {
            fn sample(sampler: &mut $crate::codec::oracle::Sampler, _: &'static str) -> Self {
                let mut message = Self::default();
                $(if $crate::codec::messages!(@plain sampler.version() $(, $versions)?) {
                    message.$field = $crate::codec::oracle::Sample::sample(sampler, stringify!($field));
                })*
                message
            }
        }
    )*};
}
pub(crate) use messages;

messages! {
    /// A topic's name with an item for each of some partitions.
    struct Topic<P> {
        name: String,
        partitions: Vec<P>,
    }
}

impl<P> Topic<P> {
    /// The same topic with an answer for each partition.
    pub fn map<A>(&self, answer: impl FnMut(&P) -> A) -> Topic<A> {
        Topic { name: self.name.clone(), partitions: self.partitions.iter().map(answer).collect() }
    }
}
