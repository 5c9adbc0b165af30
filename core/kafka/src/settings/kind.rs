//! The types of the settings' values.

/// The values that a setting takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Boolean,
    Text,
    /// One of these words.
    Word(&'static [&'static str]),
    Int,
    Long,
    /// A `Long` with this minimum.
    AtLeast(i64),
    Ratio,
    List,
}

impl Kind {
    /// Kafka's number for the type.
    pub(super) fn number(self) -> i8 {
        match self {
            Kind::Boolean => 1,
            Kind::Text | Kind::Word(_) => 2,
            Kind::Int => 3,
            Kind::Long | Kind::AtLeast(_) => 5,
            Kind::Ratio => 6,
            Kind::List => 7,
        }
    }

    /// The value as it is stored and shown; `None` if it is not of this kind.
    pub(super) fn normalize(self, value: &str) -> Option<String> {
        let value = value.trim();
        Some(match self {
            Kind::Boolean => value.to_ascii_lowercase().parse::<bool>().ok()?.to_string(),
            Kind::Text => value.to_owned(),
            Kind::Word(words) => words.contains(&value).then(|| value.to_owned())?,
            Kind::Int => value.parse::<i32>().ok()?.to_string(),
            Kind::Long => value.parse::<i64>().ok()?.to_string(),
            Kind::AtLeast(least) => value.parse::<i64>().ok().filter(|number| *number >= least)?.to_string(),
            Kind::Ratio => (0.0..=1.0).contains(&value.parse::<f64>().ok()?).then(|| value.to_owned())?,
            Kind::List => items(value).collect::<Vec<_>>().join(","),
        })
    }

    /// The values in words, for an error.
    pub(super) fn takes(self) -> String {
        match self {
            Kind::Boolean => "true or false".to_owned(),
            Kind::Text => "a text".to_owned(),
            Kind::Word(words) => format!("one of {}", words.join(", ")),
            Kind::Int => "a 32-bit integer".to_owned(),
            Kind::Long => "a 64-bit integer".to_owned(),
            Kind::AtLeast(least) => format!("a 64-bit integer of at least {least}"),
            Kind::Ratio => "a number from 0 to 1".to_owned(),
            Kind::List => "a list with commas".to_owned(),
        }
    }
}

/// The items of a list.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}
