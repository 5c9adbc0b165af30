//! The flags that select the names in a grant. A table defines them, since derived code is slow to compile.

use std::ffi::OsString;

use clap::{
    Arg, ArgAction, ArgMatches, Args, Command, Error, FromArgMatches, error::ErrorKind, value_parser,
};
use quorate::api::{access::Grant, binary::Text};

use super::bytes_of;

/// The kind of names that belongs to no keyspace.
pub const CHANNELS: &str = "channels";
const KEYS: &str = "keys";
/// Each kind of names, with its flag for one name, its flag for a prefix, and its noun.
const KINDS: [(&str, &str, &str, &str); 5] = [
    (KEYS, "key", "prefix", "key"),
    ("streams", "stream", "stream-prefix", "stream or Kafka topic"),
    ("groups", "group", "group-prefix", "consumer group"),
    ("transactions", "transaction", "transaction-prefix", "transactional ID"),
    (CHANNELS, "channel", "channel-prefix", "Redis channel"),
];

/// The selected names, each as a grant without an action and a keyspace.
#[derive(Clone, Debug)]
pub struct SelectedNames(pub Vec<Grant>);

impl Args for SelectedNames {
    fn augment_args(mut command: Command) -> Command {
        let option =
            |id: &'static str| Arg::new(id).long(id).help_heading("Names (each may be combined with others)");
        let text =
            |id, value: &'static str| option(id).value_name(value).value_parser(value_parser!(OsString));
        for (_, one, prefix, noun) in KINDS {
            let one = text(one, "NAME").help(format!("This {noun}"));
            let prefix = text(prefix, "PREFIX").help(format!("Every {noun} with this beginning"));
            command = command.args([one, prefix].map(|option| option.action(ArgAction::Append)));
        }
        command
            .arg(text("from", "KEY").help("The keys from this key on, in byte order"))
            .arg(text("to", "KEY").requires("from").help("The first key after the range of --from"))
            .arg(option("hex").action(ArgAction::SetTrue).help("The names are bytes in hexadecimal"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        SelectedNames::augment_args(command)
    }
}

impl FromArgMatches for SelectedNames {
    fn from_arg_matches(matches: &ArgMatches) -> Result<SelectedNames, Error> {
        let values = |id: &str| -> Result<Vec<Text>, Error> {
            let given = matches.get_many::<OsString>(id).into_iter().flatten().map(|text| bytes_of(text));
            let invalid = || Error::raw(ErrorKind::InvalidValue, format!("--{id} is not hexadecimal\n"));
            let decode =
                |bytes: Vec<u8>| if matches.get_flag("hex") { from_hex(&bytes) } else { Some(bytes) };
            given.map(|bytes| decode(bytes).map(Text).ok_or_else(invalid)).collect()
        };
        let of = |kind: &str| Grant { kind: Some(kind.to_owned()), ..Grant::default() };
        let mut grants = Vec::new();
        for (kind, one, prefix, _) in KINDS {
            grants.extend(values(one)?.into_iter().map(|name| Grant { name: Some(name), ..of(kind) }));
            grants
                .extend(values(prefix)?.into_iter().map(|prefix| Grant { prefix: Some(prefix), ..of(kind) }));
        }
        if let Some(start) = values("from")?.pop() {
            grants.push(Grant { start: Some(start), end: values("to")?.pop(), ..of(KEYS) });
        }
        Ok(SelectedNames(grants))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = SelectedNames::from_arg_matches(matches)?;
        Ok(())
    }
}

fn from_hex(digits: &[u8]) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    digits.chunks(2).map(|pair| Some((digit(pair[0])? << 4) | digit(*pair.get(1)?)?)).collect()
}
