//! The pipeline language: the first keys, and how their values name the next ones.

use std::collections::BTreeSet;

use quorate_api::{
    binary::Text,
    pipeline::{DEPTH_MAX, FollowRule, KEYS_MAX, Pipeline},
    strict::Object,
};
use serde_json::Value;
use types::limits::KEY_BYTES_MAX;

use crate::HttpProblem;

/// The remaining steps of a pipeline.
#[derive(Debug)]
pub(super) struct Program {
    /// Keys to read next, without duplicates.
    pub(super) keys: Vec<Vec<u8>>,
    follow: Vec<FollowRule>,
    /// Keys that the first rule of `follow` has named. If the rule repeats, also its first keys, so that cycles end.
    seen: BTreeSet<Vec<u8>>,
}

impl Program {
    /// Parses the document.
    pub(super) fn parse(document: &[u8]) -> Result<Program, HttpProblem> {
        let mut json = serde_json::Deserializer::from_slice(document);
        let Object(parsed): Object<Pipeline> =
            serde_path_to_error::deserialize(&mut json).map_err(|error| {
                let path = error.path().to_string();
                refused(&path, &error.inner().to_string())
            })?;
        json.end().map_err(|error| refused(".", &error.to_string()))?;
        let follow = parsed.follow;
        let mut depth = 0_u32;
        for (number, FollowRule { pointer, times, .. }) in follow.iter().enumerate() {
            if !pointer.is_empty() && !pointer.starts_with('/') {
                return Err(refused(
                    &format!("follow[{number}].pointer"),
                    "it is empty, or begins with a slash",
                ));
            }
            depth = depth.saturating_add(*times);
            if *times == 0 || depth > DEPTH_MAX {
                let reason = format!("all together are 1 to {DEPTH_MAX}");
                return Err(refused(&format!("follow[{number}].times"), &reason));
            }
        }
        let (mut program, mut keys) =
            (Program { keys: Vec::new(), follow, seen: BTreeSet::new() }, BTreeSet::new());
        program.keys =
            parsed.get.into_iter().map(|Text(key)| key).filter(|key| keys.insert(key.clone())).collect();
        if program.keys.is_empty() || program.keys.len() > KEYS_MAX {
            return Err(refused("get", &format!("there must be 1 to {KEYS_MAX} keys")));
        }
        Ok(program)
    }

    /// Advances to the keys that the values of the current keys name.
    pub(super) fn advance<'a>(&mut self, values: impl Iterator<Item = &'a [u8]>) -> Result<(), HttpProblem> {
        let read = std::mem::take(&mut self.keys);
        let Some(follow) = self.follow.first_mut() else { return Ok(()) };
        // Only a rule that repeats can run into a cycle.
        if follow.times > 1 {
            self.seen.extend(read);
        }
        // Each key is built only when it is needed, since a long prefix multiplies the size of the names.
        for key in
            values.flat_map(|value| names(&follow.pointer, value)).filter_map(|name| key(follow, &name))
        {
            if self.seen.insert(key.clone()) {
                self.keys.push(key);
            }
            if self.keys.len() > KEYS_MAX {
                return Err(refused("follow", &format!("more than {KEYS_MAX} keys are named")));
            }
        }
        follow.times -= 1;
        if follow.times == 0 {
            self.follow.remove(0);
            self.seen.clear();
        }
        Ok(())
    }

    /// The document for the remaining steps; `None` if there are none.
    pub(super) fn rest(&self) -> Option<Pipeline> {
        let get: Vec<Text> = self.keys.iter().cloned().map(Text).collect();
        (!get.is_empty()).then(|| Pipeline { get, follow: self.follow.clone() })
    }
}

/// The distinct names in a value. There are none if the value is not JSON, or has nothing at the pointer.
fn names(pointer: &str, value: &[u8]) -> Vec<Vec<u8>> {
    if pointer.is_empty() {
        return vec![value.to_vec()];
    }
    let Ok(document) = serde_json::from_slice::<Value>(value) else { return Vec::new() };
    let mut found = vec![&document];
    for segment in pointer.split('/').skip(1) {
        found = found.into_iter().flat_map(|value| inside(value, segment)).collect();
    }
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone().into_bytes()),
        Value::Number(number) => Some(number.to_string().into_bytes()),
        _ => None,
    };
    let mut seen = BTreeSet::new();
    found.into_iter().filter_map(text).filter(|name| seen.insert(name.clone())).collect()
}

/// The key for a name; `None` if the name is empty, or too long for a key.
fn key(rule: &FollowRule, name: &[u8]) -> Option<Vec<u8>> {
    let length = rule.prefix.len() + name.len() + rule.suffix.len();
    let fits = !name.is_empty() && length <= KEY_BYTES_MAX;
    fits.then(|| [rule.prefix.as_bytes(), name, rule.suffix.as_bytes()].concat())
}

/// One segment of a JSON pointer (RFC 6901); `*` selects every element or field.
fn inside<'a>(value: &'a Value, segment: &str) -> Vec<&'a Value> {
    match value {
        Value::Array(all) if segment == "*" => all.iter().collect(),
        Value::Object(all) if segment == "*" => all.values().collect(),
        Value::Array(all) => segment.parse().ok().and_then(|at: usize| all.get(at)).into_iter().collect(),
        Value::Object(all) => all.get(&segment.replace("~1", "/").replace("~0", "~")).into_iter().collect(),
        _ => Vec::new(),
    }
}

fn refused(path: &str, reason: &str) -> HttpProblem {
    let place = if path == "." { "the document" } else { path };
    HttpProblem::invalid(
        format!("{place}: {reason}"),
        "correct it, then send it again; docs/reference/http-api.md shows pipelines",
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn next(document: &Value, values: &[&str]) -> Program {
        let mut program = Program::parse(document.to_string().as_bytes()).unwrap();
        program.advance(values.iter().map(|value| value.as_bytes())).unwrap();
        program
    }

    fn named(pointer: &str, value: &str) -> Vec<String> {
        let document =
            json!({"get": ["a"], "follow": [{"pointer": pointer, "prefix": "p/", "suffix": "/s"}]});
        let keys = next(&document, &[value]).keys.into_iter();
        keys.map(|key| String::from_utf8(key).unwrap()).collect()
    }

    #[test]
    fn values_name_keys() {
        assert_eq!(named("", "b"), ["p/b/s"]);
        assert_eq!(named("", ""), [""; 0]);
        assert_eq!(named("/next", r#"{"next": "b"}"#), ["p/b/s"]);
        assert_eq!(
            named("/posts/*/id", r#"{"posts": [{"id": 7}, {"id": "x"}, {}, {"id": null}]}"#),
            ["p/7/s", "p/x/s"]
        );
        assert_eq!(named("/posts/1", r#"{"posts": ["a", "b"]}"#), ["p/b/s"]);
        assert_eq!(named("/*", r#"{"b": "1", "a": "1"}"#), ["p/1/s"]);
        assert_eq!(named("/a~1b/~0", r#"{"a/b": {"~": "c"}}"#), ["p/c/s"]);
        for nothing in ["no JSON", "[1]", "{}", r#"{"next": ""}"#, r#"{"next": ["b"]}"#] {
            assert_eq!(named("/next", nothing), [""; 0], "{nothing}");
        }
    }

    #[test]
    fn the_remainder_is_a_document_that_resumes_the_program() {
        let list = json!({"get": ["a"], "follow": [{"times": 3}, {"pointer": "/x"}]});
        let program = next(&list, &["b"]);
        let rest = json!(program.rest().unwrap());
        assert_eq!((&rest["get"], &rest["follow"][0]["times"]), (&json!(["b"]), &json!(2)));
        let mut resumed = Program::parse(rest.to_string().as_bytes()).unwrap();
        resumed.advance([&b"c\xff"[..]].into_iter()).unwrap();
        assert_eq!(json!(resumed.rest())["get"], json!([{"base64": "Y/8="}]));
        assert_eq!(next(&json!({"get": ["a"]}), &["b"]).rest(), None);
    }

    #[test]
    fn a_value_may_name_its_own_key() {
        let document = json!({"get": ["a"], "follow": [{"pointer": "/boss"}, {"pointer": "/name"}]});
        assert_eq!(next(&document, &[r#"{"boss": "a"}"#]).keys, [b"a"]);
    }

    #[test]
    fn too_many_keys_are_refused_before_further_values_are_examined() {
        let document = json!({"get": ["a"], "follow": [{"pointer": "/*"}]});
        let names = |count: usize| json!(Vec::from_iter((0..count).chain(0..count))).to_string();
        assert_eq!(next(&document, &[&names(KEYS_MAX)]).keys.len(), KEYS_MAX);
        let (mut program, too_many) =
            (Program::parse(document.to_string().as_bytes()).unwrap(), names(KEYS_MAX + 1));
        let mut values = [too_many.as_bytes(), b"[]"].into_iter();
        assert!(program.advance(&mut values).is_err());
        assert_eq!(values.len(), 1);
    }

    #[test]
    fn a_cycle_ends() {
        let mut program = next(&json!({"get": ["a"], "follow": [{"times": 64}]}), &["b"]);
        assert_eq!(program.keys, [b"b"]);
        program.advance([&b"a"[..]].into_iter()).unwrap();
        assert_eq!(program.rest(), None);
    }

    #[test]
    fn invalid_requests_are_refused() {
        let many = json!({"get": (0..=KEYS_MAX).map(|key| key.to_string()).collect::<Vec<_>>()});
        for document in [
            json!([]),
            json!({}),
            json!({"get": []}),
            json!({"get": [1]}),
            json!({"get": ["a"], "then": []}),
            json!({"get": ["a"], "follow": [{"pointer": "next"}]}),
            json!({"get": ["a"], "follow": [{"times": 0}]}),
            json!({"get": ["a"], "follow": [{"times": 60}, {"times": 5}]}),
            many,
        ] {
            assert!(Program::parse(document.to_string().as_bytes()).is_err(), "{document}");
        }
    }
}
