//! `CLIENT TRACKING`, `CACHING`, `GETREDIR` and `TRACKINGINFO`. The errors are Redis' own.

use std::sync::Arc;

use access::{Action, Need, Span};
use bytes::Bytes;
use redis::{Answer, Failure, Reply};
use types::{contract::Replication, limits::KEY_BYTES_MAX};

use super::tracker::{Mode, Tracker, TrackingOptions};
use crate::{clients::parse_id, session::Session};

/// Most prefixes of one connection. Each change is compared with every prefix.
const TRACKED_PREFIXES_MAX: usize = 256;

fn prefix_need<'a>(keyspace: &'a str, prefix: &'a [u8]) -> Need<'a> {
    Need::keys(Action::Read, keyspace, Span::Prefix(prefix.into()))
}

fn parse(words: &[Bytes]) -> Result<TrackingOptions, Failure> {
    let (mut options, mut words) = (TrackingOptions::default(), words.iter());
    let [mut broadcasts, mut opts_in, mut opts_out] = [false; 3];
    while let Some(word) = words.next() {
        match word.to_ascii_lowercase().as_slice() {
            b"bcast" => broadcasts = true,
            b"optin" => opts_in = true,
            b"optout" => opts_out = true,
            b"noloop" => options.ignores_own_writes = true,
            b"prefix" => options.prefixes.push(Bytes::copy_from_slice(words.next().ok_or(Failure::SYNTAX)?)),
            b"redirect" => {
                let id = parse_id(words.next().ok_or(Failure::SYNTAX)?);
                let id = id.ok_or(Failure::known("ERR value is not an integer or out of range"))?;
                if options.redirect.replace(id).is_some() {
                    return Err(Failure::known("ERR A client can only redirect to a single other client"));
                }
            }
            _ => return Err(Failure::SYNTAX),
        }
    }
    options.mode = match (broadcasts, opts_in, opts_out) {
        (false, ..) if !options.prefixes.is_empty() => {
            return Err(Failure::known("ERR PREFIX option requires BCAST mode to be enabled"));
        }
        (false, false, false) => Mode::AllReads,
        (false, true, false) => Mode::OptIn,
        (false, false, true) => Mode::OptOut,
        (true, false, false) => Mode::Broadcast,
        (true, ..) => return Err(Failure::known("ERR OPTIN and OPTOUT are not compatible with BCAST")),
        (false, ..) => return Err(Failure::known("ERR You can't specify both OPTIN mode and OPTOUT mode")),
    };
    if broadcasts && options.prefixes.is_empty() {
        options.prefixes.push(Bytes::new());
    }
    Ok(options)
}

/// Checks options against those of an earlier `CLIENT TRACKING ON`, and removes the prefixes that it had.
fn check(options: &mut TrackingOptions, earlier: Option<&TrackingOptions>) -> Result<(), Failure> {
    let switched = match earlier.map(|earlier| (earlier.mode, options.mode)).filter(|(old, new)| old != new) {
        Some((Mode::Broadcast, _) | (_, Mode::Broadcast)) => Some("BCAST mode on/off"),
        Some((Mode::OptIn, Mode::OptOut) | (Mode::OptOut, Mode::OptIn)) => Some("OPTIN/OPTOUT mode"),
        _ => None,
    };
    if let Some(what) = switched {
        return Err(Failure::new(format!(
            "ERR You can't switch {what} before disabling tracking for this client, and then re-enabling it with a \
             different mode."
        )));
    }
    let known = earlier.map_or(&[][..], |earlier| &earlier.prefixes);
    options.prefixes.retain(|prefix| !known.contains(prefix));
    let added = &options.prefixes;
    if known.len() + added.len() > TRACKED_PREFIXES_MAX
        || added.iter().any(|prefix| prefix.len() > KEY_BYTES_MAX)
    {
        return Err(Failure::new(format!(
            "ERR quorate: not carried out: a connection tracks at most {TRACKED_PREFIXES_MAX} prefixes of \
             {KEY_BYTES_MAX} bytes; use a common prefix"
        )));
    }
    for (at, prefix) in added.iter().enumerate() {
        for (others, kind) in [(known, "an existing"), (&added[at + 1..], "another provided")] {
            if let Some(other) =
                others.iter().find(|other| other.starts_with(prefix) || prefix.starts_with(other))
            {
                return Err(Failure::new(format!(
                    "ERR Prefix '{}' overlaps with {kind} prefix '{}'. Prefixes for a single client must not overlap.",
                    prefix.escape_ascii(),
                    other.escape_ascii()
                )));
            }
        }
    }
    Ok(())
}

impl Session {
    /// `CLIENT subcommand ...`
    pub(crate) async fn client(&mut self, arguments: &[Bytes]) -> Answer {
        match (arguments[1].to_ascii_lowercase().as_slice(), &arguments[2..]) {
            (b"tracking", [state, options @ ..]) if state.eq_ignore_ascii_case(b"on") => {
                Box::pin(self.start_tracking(parse(options)?)).await
            }
            (b"tracking", [state, ..]) if state.eq_ignore_ascii_case(b"off") => {
                self.set_tracker(None);
                Ok(Reply::OK)
            }
            (b"tracking", [_, ..]) => Err(Failure::SYNTAX),
            (b"reply", [mode]) => self.set_reply_mode(mode),
            (b"kill", filters @ [_, ..]) => {
                let answer = self.entry.kill(&self.api, filters);
                self.ends |= self.entry.is_killed();
                answer
            }
            (b"caching", [choice]) => self.caching(choice),
            (b"getredir", []) => Ok(Reply::Int(self.entry.details().redirect())),
            (b"trackinginfo", []) => Ok(self.tracking_info()),
            _ => self.entry.command(&self.api, arguments),
        }
    }

    pub(crate) fn set_tracker(&mut self, tracker: Option<Arc<Tracker>>) {
        self.entry.details().tracker.clone_from(&tracker);
        self.api.tracker = tracker;
    }

    async fn start_tracking(&mut self, mut options: TrackingOptions) -> Answer {
        let (api, keyspace) = (&self.api, self.keyspace());
        api.node().map_err(|problem| Failure::from(&problem))?;
        if options.redirect.is_some_and(|id| !self.entry.forward_invalidations(api, id, Vec::new())) {
            return Err(Failure::known("ERR The client ID you want redirect to does not exist"));
        }
        let tracker = api.tracker.clone().unwrap_or_else(|| Arc::new(Tracker::new(self.entry.id())));
        check(&mut options, api.tracker.is_some().then_some(&tracker.state().options))?;
        if options.mode == Mode::Broadcast && api.setup(keyspace).contract.replication != Replication::Raft {
            return Err(Failure::known(
                "ERR quorate: not carried out: BCAST needs the history of a keyspace with replication = raft",
            ));
        }
        // As in Redis, a prefix covers all databases: clients select theirs afterwards.
        let mut broadcasts = Vec::new();
        for prefix in &options.prefixes {
            let before = broadcasts.len();
            for feed in api.feeds().by_keyspace.values() {
                broadcasts
                    .extend(api.may(&prefix_need(&feed.keyspace, prefix)).then(|| (feed, prefix.clone())));
            }
            if broadcasts.len() == before {
                api.check(&[prefix_need(keyspace, prefix)])
                    .await
                    .map_err(|problem| Failure::from(&problem))?;
            }
        }
        broadcasts.iter().for_each(|(feed, _)| tracker.use_feed(feed));
        for (feed, prefix) in broadcasts {
            feed.ready().await;
            feed.table().add_prefix(&prefix, &tracker.inbox);
            tracker.state().broadcasts.push((feed.keyspace.clone(), prefix));
        }
        {
            let mut state = tracker.state();
            options.prefixes.append(&mut state.options.prefixes);
            options.prefixes.sort_unstable();
            (state.options, state.has_exception) = (options, false);
        }
        self.set_tracker(Some(tracker));
        Ok(Reply::OK)
    }

    fn caching(&self, choice: &[u8]) -> Answer {
        let tracker = self.api.tracker.as_ref().ok_or(Failure::known(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        ))?;
        let (word, mode, name) = match choice.to_ascii_lowercase().as_slice() {
            b"yes" => ("YES", Mode::OptIn, "OPTIN"),
            b"no" => ("NO", Mode::OptOut, "OPTOUT"),
            _ => return Err(Failure::SYNTAX),
        };
        let mut state = tracker.state();
        if state.options.mode != mode {
            return Err(Failure::new(format!(
                "ERR CLIENT CACHING {word} is only valid when tracking is enabled in {name} mode."
            )));
        }
        state.has_exception = true;
        Ok(Reply::OK)
    }

    fn tracking_info(&self) -> Reply {
        let redirect = self.entry.details().redirect();
        let is_broken =
            redirect > 0 && !self.entry.forward_invalidations(&self.api, redirect as u64, Vec::new());
        let (mut flags, mut prefixes) = (vec![Reply::text("off")], Vec::new());
        if let Some(state) = self.api.tracker.as_ref().map(|tracker| tracker.state()) {
            let mode = state.options.mode;
            let all = [
                ("on", true),
                ("bcast", mode == Mode::Broadcast),
                ("optin", mode == Mode::OptIn),
                ("optout", mode == Mode::OptOut),
                (if mode == Mode::OptIn { "caching-yes" } else { "caching-no" }, state.has_exception),
                ("noloop", state.options.ignores_own_writes),
                ("broken_redirect", is_broken),
            ];
            flags =
                all.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| Reply::text(name)).collect();
            prefixes = state.options.prefixes.iter().cloned().map(Reply::Bulk).collect();
        }
        let fields = [
            ("flags", Reply::Set(flags)),
            ("redirect", Reply::Int(redirect)),
            ("prefixes", Reply::Array(prefixes)),
        ];
        Reply::Map(fields.map(|(name, value)| (Reply::text(name), value)).into())
    }
}
