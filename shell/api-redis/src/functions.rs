//! The command `FUNCTION`, and the libraries of `FCALL`.
//!
//! A call runs the library that was current at some moment after the call arrived, at whichever node it was loaded. Calls
//! that have arrived together share one strong read of the libraries' revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use gateway::functions::{LibraryEdit, libraries_among};
use redis::{Answer, Failure, Libraries, Library, OnConflict, ParsedCommand, Reply, Script, glob};
use tokio::{sync::Mutex, time::Instant};
use types::Problem;

use super::{RedisApi, scripts::TURNED_OFF};

const HELP: [&str; 8] = [
    "FUNCTION LOAD [REPLACE] <text>: stores a library for all nodes, and returns its name.",
    "FUNCTION LIST [LIBRARYNAME <pattern>] [WITHCODE]: describes the libraries.",
    "FUNCTION DELETE <library>: removes a library from all nodes.",
    "FUNCTION FLUSH [SYNC|ASYNC]: removes all libraries.",
    "FUNCTION DUMP: returns all libraries as one payload.",
    "FUNCTION RESTORE <payload> [APPEND|REPLACE|FLUSH]: loads the libraries of such a payload.",
    "FUNCTION STATS: counts the libraries and functions.",
    "FUNCTION KILL: is never needed, since a long function is stopped without an effect.",
];

/// The functions that this node has read.
#[derive(Debug, Default)]
pub(super) struct FunctionCache(Mutex<KnownFunctions>);

#[derive(Debug, Default)]
struct KnownFunctions {
    /// The library and the qualified name of each function, by its name in lower case.
    by_name: BTreeMap<Vec<u8>, (Script, Bytes)>,
    revision: u64,
    /// The beginning of the last check of the revision, and its result.
    checked: Option<(Instant, Result<(), Problem>)>,
}

impl KnownFunctions {
    async fn refresh(&mut self, api: &RedisApi) -> Result<(), Problem> {
        if api.node()?.libraries_revision().await? == self.revision {
            return Ok(());
        }
        let (libraries, revision) = api.node()?.libraries().await?;
        self.revision = revision;
        self.by_name.clear();
        for Library { text, functions, .. } in libraries.all() {
            let script = Script { sha: lua::sha1(text), text: text.clone() };
            for function in functions {
                self.by_name.insert(
                    function.name.to_ascii_lowercase().into(),
                    (script.clone(), script.qualify(&function.name)),
                );
            }
        }
        Ok(())
    }
}

fn is(word: &[u8], expected: &str) -> bool {
    word.eq_ignore_ascii_case(expected.as_bytes())
}

fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
}

impl RedisApi {
    /// Finds the library of `FCALL`. The program reports an unknown function, so that the rest of a transaction runs.
    pub(super) async fn attach_library(
        &self,
        parsed: &mut ParsedCommand,
        arrived: Instant,
    ) -> Result<(), Failure> {
        // This error concerns only one client, so no other must share it.
        self.node().map_err(|problem| Failure::from(&problem))?;
        let mut known = self.function_cache().0.lock().await;
        if known.checked.as_ref().is_none_or(|(began, _)| *began <= arrived) {
            known.checked = Some((Instant::now(), known.refresh(self).await));
        }
        if let Some((_, Err(problem))) = &known.checked {
            return Err(problem.into());
        }
        let (script, name) = known.by_name.get(&parsed.arguments[1].to_ascii_lowercase()).cloned().unzip();
        (parsed.script, parsed.arguments[1]) = (script, name.unwrap_or_default());
        Ok(())
    }

    /// The libraries in this node's replica, for `INFO`.
    pub(super) fn local_libraries(&self) -> Libraries {
        self.gateway().view().and_then(|view| libraries_among(&view.facts().borrow())).unwrap_or_default()
    }

    /// `FUNCTION subcommand ...`
    pub(super) async fn function(&self, arguments: &[Bytes]) -> Answer {
        // A cluster client sends each change to all masters, and all but one find it done.
        let is_repeated = self.masters().is_some();
        let append = if is_repeated { OnConflict::RefuseOther } else { OnConflict::Refuse };
        match (arguments[1].to_ascii_lowercase().as_slice(), &arguments[2..]) {
            (b"load", [options @ .., text]) => {
                if let Some(unknown) = options.iter().find(|option| !is(option, "replace")) {
                    return Err(Failure::new(format!(
                        "ERR Unknown option given: {:.128}",
                        String::from_utf8_lossy(unknown)
                    )));
                }
                let new = self.load_libraries(vec![text.clone()]).await?;
                let on_conflict = if options.is_empty() { append } else { OnConflict::Replace };
                self.edit_libraries("load functions", &|all| all.with(&new, on_conflict)).await?;
                Ok(Reply::text(&new[0].name))
            }
            (b"restore", [payload, policy @ ..]) if policy.len() <= 1 => {
                let (flushes, on_conflict) = match policy.concat().to_ascii_lowercase().as_slice() {
                    b"" | b"append" => (false, append),
                    b"replace" => (false, OnConflict::Replace),
                    b"flush" => (true, append),
                    _ => {
                        return Err(Failure::known(
                            "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
                        ));
                    }
                };
                let new = self.load_libraries(Libraries::texts_in(payload)?).await?;
                let kept = |all| if flushes { Libraries::default() } else { all };
                self.edit_libraries("restore functions", &|all| kept(all).with(&new, on_conflict)).await
            }
            (b"delete", [name]) => {
                let delete = |mut all: Libraries| {
                    (all.remove(name) || is_repeated)
                        .then_some(all)
                        .ok_or(Failure::known("ERR Library not found"))
                };
                self.edit_libraries("delete functions", &delete).await
            }
            (b"flush", modes @ ([] | [_]))
                if modes.iter().all(|mode| is(mode, "sync") || is(mode, "async")) =>
            {
                self.edit_libraries("flush functions", &|_| Ok(Libraries::default())).await
            }
            (b"flush", _) => Err(Failure::known("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")),
            (b"list", options) => list(&self.libraries().await?, options),
            (b"dump", []) => self.libraries().await?.dump().map(Reply::Bulk),
            (b"stats", []) => {
                let all = self.libraries().await?;
                let counts = map([
                    ("libraries_count", Reply::count(all.all().len())),
                    ("functions_count", Reply::count(all.function_count())),
                ]);
                Ok(map([("running_script", Reply::Null), ("engines", map([("LUA", counts)]))]))
            }
            (b"kill", []) => Err(Failure::known("NOTBUSY No scripts in execution right now.")),
            (b"help", []) => Ok(Reply::Array(HELP.map(Reply::Simple).into())),
            (name @ (b"delete" | b"dump" | b"help" | b"kill" | b"load" | b"restore" | b"stats"), _) => {
                Err(Failure::wrong_count(&format!("function|{}", name.escape_ascii())))
            }
            _ => Err(Failure::unknown_subcommand("FUNCTION", &arguments[1])),
        }
    }

    async fn libraries(&self) -> Result<Libraries, Failure> {
        let read = async { self.node()?.libraries().await };
        read.await.map(|(all, _)| all).map_err(|problem| Failure::from(&problem))
    }

    async fn edit_libraries(&self, action: &str, edit: LibraryEdit<'_>) -> Answer {
        let change = async { self.node()?.change_libraries(action, edit).await };
        change.await.map_err(|problem| Failure::from(&problem))?.map(|()| Reply::OK)
    }

    async fn load_libraries(&self, texts: Vec<Bytes>) -> Result<Vec<Library>, Failure> {
        if !self.allows_scripts() {
            return Err(TURNED_OFF);
        }
        // Each step checks the limit, since a short text can register long descriptions.
        let mut loaded = Libraries::default();
        for text in texts {
            loaded =
                self.compile(move || loaded.with(&[lua::load_library(&text)?], OnConflict::Refuse)).await?;
        }
        Ok(loaded.all().to_vec())
    }
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`
fn list(libraries: &Libraries, options: &[Bytes]) -> Answer {
    let (mut pattern, mut with_code, mut words) = (None, false, options.iter());
    while let Some(word) = words.next() {
        if is(word, "withcode") && !with_code {
            with_code = true;
        } else if is(word, "libraryname") && pattern.is_none() {
            pattern = Some(
                words
                    .next()
                    .ok_or(Failure::known("ERR library name argument was not given"))?
                    .to_ascii_lowercase(),
            );
        } else {
            return Err(Failure::new(format!("ERR Unknown argument {:.128}", String::from_utf8_lossy(word))));
        }
    }
    let is_wanted = |library: &&Library| {
        pattern
            .as_ref()
            .is_none_or(|pattern| glob::matches(pattern, library.name.to_ascii_lowercase().as_bytes()))
    };
    let describe = |library: &Library| {
        let functions = library.functions.iter().map(|function| {
            let flags = function.flags.iter().map(|flag| Reply::Status(flag.clone().into())).collect();
            map([
                ("name", Reply::text(&function.name)),
                ("description", Reply::maybe(function.description.clone())),
                ("flags", Reply::Set(flags)),
            ])
        });
        let fields = [
            ("library_name", Reply::text(&library.name)),
            ("engine", Reply::text("LUA")),
            ("functions", Reply::Array(functions.collect())),
        ];
        map(fields.into_iter().chain(with_code.then(|| ("library_code", Reply::Bulk(library.text.clone())))))
    };
    Ok(Reply::Array(libraries.all().iter().filter(is_wanted).map(describe).collect()))
}
