//! Errors for unknown keys, which name the nearest known one.

use serde::de::{self, DeserializeOwned, Deserializer, Visitor};
use toml::{Table, Value};

use super::{
    ConfigError, Discovery, DoorCertificates, KafkaDoor, KubernetesKeys, LimitsConfig, Member, RedisDoor,
    ServerConfig, TimingConfig, TlsFiles,
};

/// Minimum similarity (0 to 1, Jaro-Winkler) of a name to be suggested.
const ALIKE_MIN: f64 = 0.7;

/// Stands in for a table, and only notes the keys that its reader expects.
struct KeyProbe<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for KeyProbe<'_> {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("the probe has no value"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        keys: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = keys;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// The keys of a table, in the order of their declaration.
fn keys_of<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut keys: &[&str] = &[];
    drop(T::deserialize(KeyProbe(&mut keys)));
    assert!(!keys.is_empty(), "a table is read as a struct");
    keys
}

/// Rejects the first unknown key.
pub(crate) fn check(table: &Table) -> Result<(), ConfigError> {
    check_keys("", table, keys_of::<ServerConfig>())?;
    let tables: [(&[&str], _); 11] = [
        (&["discovery"], keys_of::<Discovery>()),
        (&["tls"], keys_of::<TlsFiles>()),
        (&["http_tls"], keys_of::<DoorCertificates>()),
        (&["etcd_tls"], keys_of::<DoorCertificates>()),
        (&["redis"], keys_of::<RedisDoor>()),
        (&["redis", "tls"], keys_of::<DoorCertificates>()),
        (&["kafka"], keys_of::<KafkaDoor>()),
        (&["kafka", "tls"], keys_of::<DoorCertificates>()),
        (&["kubernetes_keys"], keys_of::<KubernetesKeys>()),
        (&["limits"], keys_of::<LimitsConfig>()),
        (&["timing"], keys_of::<TimingConfig>()),
    ];
    for (path, known) in tables {
        if let Some(inner) = path.iter().try_fold(table, |table, name| table.get(*name)?.as_table()) {
            check_keys(&format!("{}.", path.join(".")), inner, known)?;
        }
    }
    if let Some(Value::Array(members)) = table.get("members") {
        for member in members.iter().filter_map(Value::as_table) {
            check_keys("members.", member, keys_of::<Member>())?;
        }
    }
    Ok(())
}

fn check_keys(prefix: &str, table: &Table, known: &[&str]) -> Result<(), ConfigError> {
    let Some(key) = table.keys().find(|key| !known.contains(&key.as_str())) else { return Ok(()) };
    let likeness = |name: &&&str| strsim::jaro_winkler(key, name);
    let nearest = known.iter().max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
    let advice = match nearest {
        Some(name) if likeness(&name) >= ALIKE_MIN => format!("did you mean `{prefix}{name}`?"),
        _ => format!("the keys here are {}", known.join(", ")),
    };
    Err(ConfigError::UnknownKey { key: format!("{prefix}{key}"), advice })
}
