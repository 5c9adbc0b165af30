//! The types of fields. An `Option` is nullable. Other strings and arrays read null as empty, since some clients send
//! it so.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{DecodeError, Reader, Structure, Wire, Writer};

const STRING_BYTES_MAX: usize = i16::MAX as usize;

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Wire for $type {
            fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
                reader.fixed().map(Self::from_be_bytes)
            }

            fn write(&self, writer: &mut Writer) {
                writer.put(&self.to_be_bytes());
            }
        }
    )*};
}
integers!(i8, i16, u16, i32, i64, u128);

impl Wire for bool {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(i8::read(reader)? != 0)
    }

    fn write(&self, writer: &mut Writer) {
        i8::from(*self).write(writer);
    }
}

/// The ID of a topic; 0 stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Uuid(pub u128);

impl Wire for Uuid {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        u128::read(reader).map(Uuid)
    }

    fn write(&self, writer: &mut Writer) {
        self.0.write(writer);
    }
}

/// A value whose length precedes it.
trait Sequence: Sized {
    fn read_content(reader: &mut Reader, length: usize) -> Result<Self, DecodeError>;
    fn write_with_length(&self, writer: &mut Writer);
}

macro_rules! sequences {
    ($($type:ident $(<$item:ident>)? after $length:ty),*) => {$(
        impl $(<$item: Wire>)? Wire for $type $(<$item>)? {
            fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
                Option::<Self>::read(reader).map(Option::unwrap_or_default)
            }

            fn write(&self, writer: &mut Writer) {
                self.write_with_length(writer);
            }
        }

        impl $(<$item: Wire>)? Wire for Option<$type $(<$item>)?> {
            fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
                reader.length::<$length>()?.map(|length| Sequence::read_content(reader, length)).transpose()
            }

            fn write(&self, writer: &mut Writer) {
                match self {
                    Some(value) => value.write_with_length(writer),
                    None => writer.length::<$length>(None),
                }
            }
        }
    )*};
}
sequences!(String after i16, Bytes after i32, Vec<T> after i32);

impl Sequence for String {
    fn read_content(reader: &mut Reader, length: usize) -> Result<Self, DecodeError> {
        if length > STRING_BYTES_MAX {
            return Err(DecodeError("a string has over 32,767 bytes"));
        }
        String::from_utf8(reader.take(length)?.to_vec()).map_err(|_| DecodeError("a string is not UTF-8"))
    }

    /// An error message that quotes a client's string can be too long, and is cut.
    fn write_with_length(&self, writer: &mut Writer) {
        let length = self.floor_char_boundary(STRING_BYTES_MAX);
        writer.length::<i16>(Some(length));
        writer.put(&self.as_bytes()[..length]);
    }
}

impl Sequence for Bytes {
    fn read_content(reader: &mut Reader, length: usize) -> Result<Self, DecodeError> {
        reader.take(length)
    }

    fn write_with_length(&self, writer: &mut Writer) {
        writer.length::<i32>(Some(self.len()));
        writer.share(self);
    }
}

impl<T: Wire> Sequence for Vec<T> {
    fn read_content(reader: &mut Reader, length: usize) -> Result<Self, DecodeError> {
        reader.admit(length)?;
        let mut items = Vec::with_capacity(length);
        for _ in 0..length {
            items.push(T::read(reader)?);
        }
        Ok(items)
    }

    fn write_with_length(&self, writer: &mut Writer) {
        writer.length::<i32>(Some(self.len()));
        for item in self {
            item.write(writer);
        }
    }
}

impl<T: Structure> Wire for Option<T> {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        if i8::read(reader)? < 0 { Ok(None) } else { T::read(reader).map(Some) }
    }

    fn write(&self, writer: &mut Writer) {
        let Some(value) = self else { return (-1_i8).write(writer) };
        1_i8.write(writer);
        value.write(writer);
    }
}

/// Record batches that are sent as one byte string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records(pub Vec<Bytes>);

impl Wire for Records {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Records(Some(Bytes::read(reader)?).into_iter().filter(|bytes| !bytes.is_empty()).collect()))
    }

    fn write(&self, writer: &mut Writer) {
        writer.length::<i32>(Some(self.0.iter().map(Bytes::len).sum()));
        for batch in &self.0 {
            writer.share(batch);
        }
    }
}

/// An array for which this server never has items.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EmptyArray;

impl Wire for EmptyArray {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        (reader.length::<i32>()? == Some(0)).then_some(EmptyArray).ok_or(DecodeError("an array is not empty"))
    }

    fn write(&self, writer: &mut Writer) {
        writer.length::<i32>(Some(0));
    }
}
