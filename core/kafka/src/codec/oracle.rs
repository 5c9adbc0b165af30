//! Compares declared messages with the crate `kafka-protocol`, which is generated from Kafka's own schemas.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable, Message};

use super::{EmptyArray, Reader, Records, Uuid, Wire, Writer};
use crate::{Api, Code};

/// Checks a message in every served version. A sample with a different value in each field must pass through the
/// oracle unchanged, and fields of the same name must have the same value there. No prefix of it may decode.
pub(crate) fn agree<Ours, Theirs>(api: Api)
where
    Ours: Wire + Sample + Debug + PartialEq,
    Theirs: Encodable + Decodable + Message + Debug,
{
    // The oracle lacks the versions that Kafka 4 has dropped, and those after 4.1. The end-to-end tests cover them.
    let known = Theirs::VERSIONS.min..=Theirs::VERSIONS.max;
    for version in api.versions().filter(|version| known.contains(version)) {
        let (flexible, case) = (api.is_flexible(version), format!("{api:?} {version}"));
        let mut sampler = Sampler { version, drawn: 0, fields: Vec::new() };
        let ours = Ours::sample(&mut sampler, "");
        let bytes = Bytes::from(Writer::new(version, flexible).nested(&ours));
        let theirs = Theirs::decode(&mut bytes.clone(), version).expect(&case);
        sampler.compare(&format!("{theirs:#?}"), &case);
        let mut again = BytesMut::new();
        theirs.encode(&mut again, version).expect(&case);
        assert_eq!(again, bytes, "{case}");
        let read = |bytes| Ours::read(&mut Reader::new(bytes, version, flexible));
        assert_eq!(read(again.freeze()), Ok(ours), "{case}");
        assert!((0..bytes.len()).all(|length| read(bytes.slice(..length)).is_err()), "{case}");
    }
}

/// Draws values, and remembers their fields.
pub(crate) struct Sampler {
    version: i16,
    drawn: u32,
    fields: Vec<(&'static str, String)>,
}

impl Sampler {
    pub(crate) fn version(&self) -> i16 {
        self.version
    }

    fn draw<T: Debug>(&mut self, field: &'static str, value: fn(u32) -> T) -> T {
        self.drawn += 1;
        let value = value(self.drawn);
        self.fields.push((field, format!("{value:?}")));
        value
    }

    fn compare(&self, theirs: &str, case: &str) {
        assert!(!theirs.contains("unknown_tagged_fields: {\n"), "{case}: {theirs}");
        let theirs = theirs.split_whitespace().collect::<Vec<_>>().join(" ").replace("Some( ", "");
        for (field, value) in self.fields.iter().filter(|(field, _)| theirs.contains(&format!(" {field}: ")))
        {
            assert!(theirs.contains(&format!(" {field}: {value},")), "{case}: {field} {value}: {theirs}");
        }
    }
}

/// A type that has sample values.
pub(crate) trait Sample {
    fn sample(sampler: &mut Sampler, field: &'static str) -> Self;
}

macro_rules! samples {
    ($($type:ty: $sample:expr,)*) => {$(
        impl Sample for $type {
            fn sample(sampler: &mut Sampler, field: &'static str) -> Self {
                let sample: fn(&mut Sampler, &'static str) -> Self = $sample;
                sample(sampler, field)
            }
        }
    )*};
}
samples! {
    bool: |sampler, field| sampler.draw(field, |number| number % 2 == 1),
    i8: |sampler, field| sampler.draw(field, |number| number as i8),
    i16: |sampler, field| sampler.draw(field, |number| number as i16),
    u16: |sampler, field| sampler.draw(field, |number| number as u16),
    i32: |sampler, field| sampler.draw(field, |number| number as i32),
    i64: |sampler, field| sampler.draw(field, i64::from),
    String: |sampler, field| sampler.draw(field, |number| format!("é{number}")),
    Bytes: |sampler, field| sampler.draw(field, |number| format!("{number:0130}").into()),
    Code: |sampler, field| Code(i16::sample(sampler, field)),
    EmptyArray: |_, _| EmptyArray,
    Uuid: |sampler, _| Uuid(sampler.draw("", u128::from)),
    Records: |sampler, field| Records(vec![Bytes::sample(sampler, field)]),
}

impl<T: Sample> Sample for Option<T> {
    fn sample(sampler: &mut Sampler, field: &'static str) -> Self {
        Some(T::sample(sampler, field))
    }
}

impl<T: Sample> Sample for Vec<T> {
    fn sample(sampler: &mut Sampler, _: &'static str) -> Self {
        vec![T::sample(sampler, ""), T::sample(sampler, "")]
    }
}
