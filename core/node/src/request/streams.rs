//! The streams that a request writes to.

use keyspace::Command;
use stream::{Change, TxnStep};

/// The streams to which a command appends a client's records.
pub(crate) fn streams_of(command: &Command) -> Vec<&str> {
    let mut names = match command {
        Command::Stream(command) => match &command.change {
            Change::Append { stream, .. } | Change::AppendRouted { stream, .. } => vec![stream.as_str()],
            Change::Produce { batches, .. } => batches.iter().map(|(at, _)| at.stream.as_str()).collect(),
            _ => Vec::new(),
        },
        Command::StreamTxn { streams, .. } => (streams.then.iter().chain(&streams.otherwise))
            .filter_map(
                |step| if let TxnStep::Append { stream, .. } = step { Some(stream.as_str()) } else { None },
            )
            .collect(),
        _ => Vec::new(),
    };
    names.dedup();
    names
}
