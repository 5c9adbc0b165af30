//! The part of a value that the query selects.

use serde_json::json;
use types::limits::RANGE_ITEMS_MAX;
use values::{Part, Score};

use crate::route::{
    Parameter,
    parameters::{number, text},
};
use crate::{HttpProblem, params::Query};

/// All parameters, for error messages.
pub(super) const PARAMETERS: &str = "part (whole, member, members, field, scores or expiry), and of the part: member; \
    start, limit; field; min, max, skip, limit, descending; read, copies";

/// The parameters that select a part.
pub(super) const SELECTORS: &[Parameter] = &[
    Parameter::query(
        "part",
        || json!({"enum": ["whole", "member", "members", "field", "scores", "expiry"]}),
        "Part of the value to return; default: `whole`.",
    ),
    Parameter::query("member", text, "With `part=member`: the member to look up."),
    Parameter::query("field", text, "With `part=field`: the map field to return."),
    Parameter::query("start", text, "With `part=members`: the member at which the page starts."),
    Parameter::query(
        "limit",
        || json!({"type": "integer", "minimum": 1, "maximum": RANGE_ITEMS_MAX}),
        "With `part=members` or `part=scores`: the maximum number of items.",
    ),
    Parameter::query("min", || json!({"type": "number"}), "With `part=scores`: the lowest score to return."),
    Parameter::query("max", || json!({"type": "number"}), "With `part=scores`: the highest score to return."),
    Parameter::query("skip", number, "With `part=scores`: the number of items to skip."),
    Parameter::query(
        "descending",
        || json!({"type": "boolean"}),
        "With `part=scores`: return the highest score first.",
    ),
];

/// The selected part. Parameters of other parts stay in the query, which rejects them.
pub(super) fn of(query: &mut Query) -> Result<Part, HttpProblem> {
    let part = query.bytes("part");
    match part.as_deref().unwrap_or(b"whole") {
        b"whole" => Ok(Part::Whole),
        b"expiry" => Ok(Part::Expiry),
        b"member" => Ok(Part::Member { member: needed(query, "member")? }),
        b"field" => Ok(Part::Field { field: needed(query, "field")? }),
        b"members" => Ok(Part::Members {
            start: query.bytes("start").unwrap_or_default(),
            limit: query.number("limit", RANGE_ITEMS_MAX)?,
        }),
        b"scores" => Ok(Part::Scores {
            min: score(query, "min")?,
            max: score(query, "max")?,
            skip: skip(query)?,
            limit: query.number("limit", RANGE_ITEMS_MAX)?,
            descending: query.flag("descending")?,
        }),
        other => Err(HttpProblem::invalid(
            format!("unknown part {:?}", String::from_utf8_lossy(other)),
            "use part=whole, member, members, field, scores or expiry",
        )),
    }
}

fn needed(query: &mut Query, name: &str) -> Result<Vec<u8>, HttpProblem> {
    query.bytes(name).ok_or_else(|| {
        HttpProblem::invalid(format!("parameter {name} is missing"), format!("add the parameter {name}"))
    })
}

fn score(query: &mut Query, name: &str) -> Result<Option<Score>, HttpProblem> {
    let Some(bytes) = query.bytes(name) else { return Ok(None) };
    let number = String::from_utf8_lossy(&bytes).parse().ok().and_then(|number| Score::new(number).ok());
    number.map(Some).ok_or_else(|| wrong(name, "a finite number"))
}

fn skip(query: &mut Query) -> Result<u64, HttpProblem> {
    let Some(bytes) = query.bytes("skip") else { return Ok(0) };
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let digits = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| digits).ok_or_else(|| wrong("skip", "one whole number from 0"))
}

fn wrong(name: &str, wanted: &str) -> HttpProblem {
    HttpProblem::invalid(format!("parameter {name} must be {wanted}"), "correct it, then send it again")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(text: &str) -> Result<Part, HttpProblem> {
        let mut query = Query::of(&format!("/x?{text}").parse().unwrap())?;
        let part = of(&mut query)?;
        query.end(PARAMETERS)?;
        Ok(part)
    }

    #[test]
    fn parts_are_asked_for_by_name() {
        assert_eq!(part("").unwrap(), Part::Whole);
        assert_eq!(part("part=expiry").unwrap(), Part::Expiry);
        assert_eq!(part("part=member&member=%ff").unwrap(), Part::Member { member: vec![0xff] });
        let members = Part::Members { start: b"b".to_vec(), limit: 2 };
        assert_eq!(part("part=members&start=b&limit=2").unwrap(), members);
        let Part::Scores { min, max, skip, descending, .. } =
            part("part=scores&min=-1.5&skip=3&descending=true").unwrap()
        else {
            panic!("they are scores")
        };
        assert_eq!((min.map(Score::get), max, skip, descending), (Some(-1.5), None, 3, true));
        for wrong in [
            "part=all",
            "part=member",
            "member=a",
            "part=field&member=a",
            "part=scores&min=NaN",
            "part=scores&max=inf",
            "part=scores&skip=-1",
            "part=members&limit=0",
        ] {
            assert!(part(wrong).is_err(), "{wrong}");
        }
    }
}
