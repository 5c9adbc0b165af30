//! Reports the amounts that a restore has [withheld](backups::withheld).

use backup::state_records::Reservation;
use cli_support::output::readable;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json};

/// Bytes of a key that are escaped in a command. The shell and the parser of options interpret no other byte.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'_').remove(b':').remove(b'-');

/// The part of a reservation that did not return to its counter.
pub struct WithheldAmount {
    /// The keyspace's name in the target cluster.
    pub keyspace: String,
    key: Vec<u8>,
    node: u64,
    amount: u64,
    /// Whether the operator has dropped the reservation.
    is_dropped: bool,
}

impl WithheldAmount {
    /// The amount of a reservation's withheld part.
    pub fn of(
        Reservation { key, node, remaining, .. }: Reservation,
        keyspace: &str,
        is_dropped: bool,
    ) -> WithheldAmount {
        WithheldAmount { keyspace: keyspace.to_owned(), key, node, amount: remaining, is_dropped }
    }

    /// The command that returns the whole amount.
    fn command(&self) -> String {
        let mut key = percent_encode(&self.key, ESCAPED).to_string();
        if key.starts_with('-') {
            key.replace_range(..1, "%2D");
        }
        let percent = if key.contains('%') { " --percent" } else { "" };
        format!("quorate value incr {key} {}{percent} --keyspace {}", self.amount, self.keyspace)
    }

    /// A sentence with the counter, the amount and the command.
    pub fn note(&self) -> String {
        let WithheldAmount { keyspace, key, node, amount, is_dropped } = self;
        let cause = if *is_dropped { "--drop omits the reservation" } else { "the backup may lack spends" };
        format!(
            "keyspace {keyspace}: an amount of {amount} was not returned to the counter {}, since {cause} of \
             node {node}; `{}` returns it, so first subtract the missing spends from that number",
            readable(key),
            self.command()
        )
    }

    /// An item of the field `withheld`.
    pub fn json(&self) -> Value {
        json!({
            "keyspace": self.keyspace, "key": readable(&self.key), "node": self.node, "amount": self.amount,
            "command": self.command(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_passes_any_key_through_a_shell() {
        let command = |key: &[u8]| {
            WithheldAmount {
                keyspace: "stock".to_owned(),
                key: key.to_vec(),
                node: 2,
                amount: 7,
                is_dropped: false,
            }
            .command()
        };
        assert_eq!(command(b"pens/red-1"), "quorate value incr pens/red-1 7 --keyspace stock");
        assert_eq!(command(b"-a $b\0"), "quorate value incr %2Da%20%24b%00 7 --percent --keyspace stock");
    }
}
