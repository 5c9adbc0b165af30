//! Parsers for the fields of requests, for `#[serde(deserialize_with)]`. They accept exactly what the field's schema
//! allows, where serde's own parsers accept more or less.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer,
    de::{Error, MapAccess, Visitor, value::MapAccessDeserializer},
};
use serde_json::Number;

/// A field that is present. `null` does not count as absent, so an `Option<Option<T>>` tells the two apart.
pub fn given<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// A whole number. `7.0` counts too, as in JSON Schema.
pub fn whole<'de, D: Deserializer<'de>, T: TryFrom<i128>>(deserializer: D) -> Result<T, D::Error> {
    let number = Number::deserialize(deserializer)?;
    integer(&number)
        .ok_or_else(|| D::Error::custom(format!("{number} is not a whole number within the limits")))
}

/// A [`whole`] number in a field that is [`given`].
pub fn given_whole<'de, D: Deserializer<'de>, T: TryFrom<i128>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    whole(deserializer).map(Some)
}

/// A [`whole`] number, or `null`.
pub fn whole_or_null<'de, D: Deserializer<'de>, T: TryFrom<i128>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    Ok(Option::<Whole<T>>::deserialize(deserializer)?.map(|Whole(number)| number))
}

/// A list of [`whole`] numbers.
pub fn wholes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u64>, D::Error> {
    Ok(Vec::<Whole<u64>>::deserialize(deserializer)?.into_iter().map(|Whole(number)| number).collect())
}

/// A list of pairs of [`whole`] numbers.
pub fn whole_pairs<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<[u64; 2]>, D::Error> {
    let pairs = Vec::<[Whole<u64>; 2]>::deserialize(deserializer)?;
    Ok(pairs.into_iter().map(|[Whole(one), Whole(other)]| [one, other]).collect())
}

#[derive(Deserialize)]
#[serde(transparent, bound = "T: TryFrom<i128>")]
struct Whole<T>(#[serde(deserialize_with = "whole")] T);

/// The number, if it is whole and fits `T`.
pub fn integer<T: TryFrom<i128>>(number: &Number) -> Option<T> {
    // From 2^63 on, a float may be a rounded integer that did not fit 64 bits, so the original number is unknown.
    let is_whole = |float: &f64| float.fract() == 0.0 && float.abs() < 2_f64.powi(63);
    let float = || number.as_f64().filter(is_whole).map(|float| float as i128);
    T::try_from(number.as_i128().or_else(float)?).ok()
}

/// A struct from a JSON object, and not from an array of its fields.
pub fn object<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    Object::deserialize(deserializer).map(|Object(fields)| fields)
}

/// An [`object`] in a field that is [`given`].
pub fn given_object<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    object(deserializer).map(Some)
}

/// A list whose items are each an [`object`].
pub fn objects<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Ok(Vec::<Object<T>>::deserialize(deserializer)?.into_iter().map(|Object(fields)| fields).collect())
}

/// A struct that is parsed only from a JSON object. serde would also accept an array of the fields.
#[derive(Debug)]
pub struct Object<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Fields<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for Fields<T> {
            type Value = Object<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Self::Value, A::Error> {
                T::deserialize(MapAccessDeserializer::new(fields)).map(Object)
            }
        }
        deserializer.deserialize_map(Fields(PhantomData))
    }
}
