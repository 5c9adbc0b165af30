//! Regular expressions in the syntax of RE2, as Kafka's clients send them. Matching takes linear time.

mod syntax;

use std::mem;

use regex_automata::{
    Anchored, Input, MatchKind,
    dfa::{Automaton, StartKind, dense},
    nfa::thompson::{self, NFA, State},
    util::syntax::{Config, parse_with},
};

use crate::{Code, Failure};

/// Longest regular expression, in bytes.
const PATTERN_BYTES_MAX: usize = 4_096;
/// Most memory for each stage of compiling a regular expression, in bytes.
const AUTOMATON_BYTES_MAX: usize = 512 * 1024;
/// Most states of an expression that has no deterministic automaton of that size.
const SIMULATED_STATES_MAX: usize = 1_024;

/// A compiled regular expression. Names of topics are ASCII, so it needs no Unicode tables.
#[derive(Debug)]
pub struct Pattern(Matcher);

#[derive(Debug)]
enum Matcher {
    Table(Box<dense::DFA<Vec<u32>>>),
    /// For expressions such as `.*-.{36}`, whose table would have billions of states.
    Simulation(NFA),
}

impl Pattern {
    /// Compiles an expression.
    pub fn new(text: &str) -> Result<Pattern, Failure> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(invalid(format!("it has more than {PATTERN_BYTES_MAX} bytes")));
        }
        // The second attempt accepts the library's extensions, and its error quotes the client's own text.
        let nfa = automaton(&syntax::translate(text)).or_else(|_| automaton(text))?;
        match table(&nfa) {
            Ok(table) => Ok(Pattern(Matcher::Table(table.into()))),
            Err(_) if nfa.states().len() <= SIMULATED_STATES_MAX => Ok(Pattern(Matcher::Simulation(nfa))),
            Err(failure) => Err(failure),
        }
    }

    /// Whether the expression matches the whole name.
    pub fn matches(&self, name: &str) -> bool {
        match &self.0 {
            Matcher::Table(table) => {
                let longest = table.try_search_fwd(&Input::new(name).anchored(Anchored::Yes));
                matches!(longest, Ok(Some(end)) if end.offset() == name.len())
            }
            Matcher::Simulation(nfa) => simulate(nfa, name.as_bytes()),
        }
    }
}

fn automaton(text: &str) -> Result<NFA, Failure> {
    let parsed = parse_with(text, &Config::new().unicode(false).utf8(false)).map_err(invalid)?;
    let config = thompson::Config::new().utf8(false).which_captures(thompson::WhichCaptures::None);
    thompson::Compiler::new()
        .configure(config.nfa_size_limit(Some(AUTOMATON_BYTES_MAX)))
        .build_from_hir(&parsed)
        .map_err(invalid)
}

fn table(nfa: &NFA) -> Result<dense::DFA<Vec<u32>>, Failure> {
    let limit = Some(AUTOMATON_BYTES_MAX);
    let config = dense::Config::new().match_kind(MatchKind::All).start_kind(StartKind::Anchored);
    dense::Builder::new()
        .configure(config.dfa_size_limit(limit).determinize_size_limit(limit))
        .build_from_nfa(nfa)
        .map_err(invalid)
}

/// Follows all paths at once, and visits each state at most once for each byte.
fn simulate(nfa: &NFA, name: &[u8]) -> bool {
    let (mut current, mut following) = (vec![nfa.start_anchored()], Vec::new());
    let mut visited_at = vec![usize::MAX; nfa.states().len()];
    for at in 0..=name.len() {
        while let Some(id) = current.pop() {
            if mem::replace(&mut visited_at[id.as_usize()], at) == at {
                continue;
            }
            match nfa.state(id) {
                State::ByteRange { trans } => following.extend(trans.matches(name, at).then_some(trans.next)),
                State::Sparse(transitions) => following.extend(transitions.matches(name, at)),
                State::Dense(transitions) => following.extend(transitions.matches(name, at)),
                State::Look { look, next } => {
                    current.extend(nfa.look_matcher().matches(*look, name, at).then_some(*next))
                }
                State::Union { alternates } => current.extend_from_slice(alternates),
                State::BinaryUnion { alt1, alt2 } => current.extend([*alt1, *alt2]),
                State::Capture { next, .. } => current.push(*next),
                State::Match { .. } if at == name.len() => return true,
                State::Match { .. } | State::Fail => {}
            }
        }
        mem::swap(&mut current, &mut following);
    }
    false
}

pub(crate) fn invalid(reason: impl std::fmt::Display) -> Failure {
    Code::INVALID_REGULAR_EXPRESSION
        .because(format!("the request was not applied; change its regular expression: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_mean_the_same_as_in_re2() {
        for (text, matching, other) in [
            (r"eu\.[\w-.]+", "eu.a-b.c", "eu.a/b"),
            (r"[\d-z]", "-", "a"),
            (r"\Qeu.\E.+", "eu.a", "eu-a"),
            (r"a\Q.*", "a.*", "ab"),
            (r"\Qab\E+", "abb", "abab"),
            (r"[a&&b]", "a", "c"),
            (r"[+--]", "-", "."),
            (r"[a-c--.]", "b", "d"),
            (r"[]a[]+", "a[]", "b"),
            (r"[^[:digit:]_-]", "a", "-"),
            (r"${env}|a{,2}|b{2}", "bb", "aa"),
            (r"\<a\>\_", "<a>_", "a_"),
            (r"\141[\x61-\x{63}]", "ab", "ad"),
            (r"\p{Lu}\pL[\p{N}-]\P{L}\p{^N}", "Ab-1c", "ab-1c"),
            (r"(?i)(?P<name>[a-zä-ü]+)", "Ab", "a1"),
            (r"größe|\x{263a}", "größe", "grosse"),
            (r"^.*-[a-z-]{20}$", "a-b-cccccccccc-ccccccccc", "a-b-cccccccccc-cccccccccc"),
        ] {
            let pattern = Pattern::new(text).unwrap();
            assert!(pattern.matches(matching) && !pattern.matches(other), "{text}");
            let nfa = automaton(&syntax::translate(text)).unwrap();
            assert!(simulate(&nfa, matching.as_bytes()) && !simulate(&nfa, other.as_bytes()), "{text}");
        }
    }

    #[test]
    fn invalid_expressions_are_refused() {
        for text in
            ["[a", "[a-", "[z-a]", "a\\", r"(a)\1", "(?!a)b", r"\p{Alpha}", r"\p", r"\x{", r"\xä", "*a"]
        {
            assert!(Pattern::new(text).is_err(), "{text}");
        }
    }
}
