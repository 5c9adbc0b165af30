//! Checks that the tables of settings and limits in the documentation have the defaults of the sources.
//!
//! A row begins with the setting's name in backticks. Its second cell is the default.

use super::SourceFile;

const RUST: &str = "shell/client/README.md";
const PYTHON: &str = "clients/python/README.md";
const SIZING: &str = "docs/operating/sizing.md";
const LIMITS: &str = "core/types/src/machine_limits.rs";

/// A part of a source file with default values, and the page that lists them.
struct Source {
    page: &'static str,
    path: &'static str,
    /// The texts before and after the fields with their defaults.
    between: (&'static str, &'static str),
    /// Text before a field's name in the page's rows.
    prefix: &'static str,
    /// Whether the page must list all fields.
    all: bool,
}

const fn rust(path: &'static str, start: &'static str, prefix: &'static str) -> Source {
    Source { page: RUST, path, between: (start, "\n    }"), prefix, all: true }
}

const SOURCES: [Source; 12] = [
    rust("shell/client/src/policy/policies.rs", "fn default() -> Settings {", ""),
    rust("shell/client/src/policy/backoff.rs", "fn default() -> Backoff {", "backoff."),
    rust("shell/client/src/policy/breaker.rs", "fn default() -> BreakerSettings {", "breaker."),
    rust("shell/client/src/policy/outlier.rs", "fn default() -> OutlierSettings {", "outlier."),
    rust("shell/client/src/policy/bulkhead.rs", "fn default() -> BulkheadSettings {", "bulkhead."),
    rust("shell/client/src/policy/hedge.rs", "fn default() -> HedgeSettings {", "hedge."),
    rust("shell/client/src/policy/gather.rs", "fn default() -> GatherSettings {", "gather."),
    rust("shell/client/src/policy/cache.rs", "fn default() -> CacheSettings {", "CacheSettings."),
    rust("shell/client/src/policy/watched.rs", "fn default() -> WatchedSettings {", "WatchedSettings."),
    Source {
        page: PYTHON,
        path: "clients/python/src/quorate/_transport/policy.py",
        between: ("class RetryPolicy:", "\n    def "),
        prefix: "retry.",
        all: true,
    },
    Source {
        page: PYTHON,
        path: "clients/python/src/quorate/_transport/_async/transport.py",
        between: ("def __init__(", ") -> None"),
        prefix: "",
        all: true,
    },
    Source {
        page: SIZING,
        path: LIMITS,
        between: ("pub struct Limits {", "\n    }"),
        prefix: "limits.",
        all: false,
    },
];

/// Compares the pages with the sources.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let text = |path: &str| files.iter().find(|file| file.path == path).map(|file| file.text.as_str());
    let mut findings = Vec::new();
    for Source { page, path, between: (start, end), prefix, all } in SOURCES {
        let fields = text(path).and_then(|text| text.split(start).nth(1)?.split(end).next());
        let Some(fields) = fields else {
            findings.push(format!("{path}: `{start}` is not there, whose defaults {page} states"));
            continue;
        };
        let rows = text(page).unwrap_or_default();
        for (field, default) in fields.split([',', ';', '\n']).filter_map(default) {
            let name = format!("`{prefix}{field}`");
            match row(rows, &name) {
                Some(stated) if stated != default => {
                    findings.push(format!("{page}: the default of {name} is {default}, not {stated}"));
                }
                None if all => findings.push(format!("{page}: no row for {name}, default {default}")),
                _ => {}
            }
        }
    }
    findings
}

/// Returns the second cell of the row whose first cell is `first`.
fn row<'a>(page: &'a str, first: &str) -> Option<&'a str> {
    let start = format!("| {first} | ");
    page.lines().find_map(|line| line.strip_prefix(&start)?.split(" |").next())
}

/// Parses `name: value` or `name: type = value`. Returns the value in the form of the pages.
fn default(part: &str) -> Option<(&str, String)> {
    // If a structure is on one line, its name precedes the first field.
    let part = part.rsplit("{ ").next()?.trim_end_matches('}').trim();
    let (name, value) = part.trim_start_matches("pub ").split_once(": ")?;
    let value = value.split_once(" = ").map_or(value, |(_, value)| value);
    Some((name, shown(name, value)?))
}

/// Returns a value in the form of the pages; `None` for a structure with its own defaults.
fn shown(name: &str, value: &str) -> Option<String> {
    let within = |start: &str| value.strip_prefix(start)?.strip_suffix(')');
    if let Some(seconds) = within("Duration::from_secs(") {
        return Some(format!("{seconds} s"));
    }
    if let Some(ms) = within("Duration::from_millis(") {
        return Some(format!("{ms} ms"));
    }
    match value {
        "None" if name == "gather" => return Some("off".to_owned()),
        "Duration::ZERO" => return Some("0 s".to_owned()),
        _ => {}
    }
    if let Some(seconds) = value.parse::<f64>().ok().filter(|_| name.contains("_s")) {
        return Some(format!("{seconds} s"));
    }
    let value = value.trim_end_matches(" as usize").replace('_', "").replace("MIB", "1048576");
    let factors: Result<Vec<f64>, _> = value.split(" * ").map(str::parse).collect();
    let number: f64 = factors.ok()?.into_iter().product();
    Some(match number / 1024.0 {
        kib if !name.to_ascii_lowercase().contains("bytes") => grouped(kib * 1024.0),
        kib if kib >= 1024.0 => format!("{} MiB", kib / 1024.0),
        kib => format!("{kib} KiB"),
    })
}

/// Formats a number with commas between thousands.
pub(super) fn grouped(number: impl ToString + Copy) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
