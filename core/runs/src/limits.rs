//! Limits of durable functions, and the checks of names and sizes.

use types::{ErrorCode, Problem};

/// Longest name of a function, a step or a signal, in bytes. The names of all children fit into one read.
pub const RUN_NAME_BYTES_MAX: usize = 128;
/// Longest ID of a run that a client starts, in bytes.
pub const ID_BYTES_MAX: usize = 255;
/// Longest ID of a child, in bytes. It contains the names of all its ancestors.
pub const CHILD_ID_BYTES_MAX: usize = 1_024;
/// Longest key of a run, in bytes. Flow control keeps such a key unchanged.
pub const RUN_KEY_BYTES_MAX: usize = stream::limits::JOB_KEY_BYTES_MAX;
/// Longest `traceparent` of a run, in bytes. The current format has 55.
pub const TRACEPARENT_BYTES_MAX: usize = 256;
/// Largest value of a step, in bytes.
pub const STEP_BYTES_MAX: usize = 1024 * 1024;
/// Largest input, signal or result, in bytes. A child's result is written twice in one transaction.
pub const RUN_VALUE_BYTES_MAX: usize = 512 * 1024;
/// Largest progress, in bytes. Each commit writes it again.
pub const PROGRESS_BYTES_MAX: usize = 1_024;
/// Length up to which a run or a step keeps an error, in bytes.
pub const ERROR_BYTES_MAX: usize = 2_048;
/// Most steps of a run without its undo steps, and most signals. Each wakeup replays all steps.
pub const STEPS_MAX: u32 = 10_000;
/// Most bytes of a run's input, steps and signals. The results of its children have the same limit.
pub const RUN_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Attempts of a step by default.
pub const ATTEMPTS_DEFAULT: u32 = 5;
/// Most attempts of a step.
pub const ATTEMPTS_MAX: u32 = 1_000;
/// Longest sleep, timeout or first backoff, in milliseconds: a century.
pub const RUN_DELAY_MS_MAX: u64 = 100 * stream::limits::YEAR_S * 1_000;
/// Most runs of one request, and of one page.
pub const RUNS_MAX: usize = 1_000;
/// Most steps of one commit.
pub const COMMIT_STEPS_MAX: usize = 128;
/// Time after its deadline from which a waiting run is overdue, in milliseconds. It outlasts a failover.
pub const OVERDUE_MS: u64 = 60_000;

/// Separates the parts of a child's ID.
pub(crate) const SEPARATOR: char = '~';
/// Beginning of the name of a step that undoes another step.
pub const UNDO_PREFIX: &str = "undo:";

pub(crate) fn invalid(message: impl Into<String>, next_step: &str) -> Problem {
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
}

/// Checks the name of a function, which is part of a stream's name.
///
/// # Errors
/// `INVALID_ARGUMENT`, with the rule.
pub fn check_function(name: &str) -> Result<(), Problem> {
    check_name("the function's name", name, RUN_NAME_BYTES_MAX)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.bytes().all(is_allowed) && name != "." && name != ".." {
        return Ok(());
    }
    let next_step = "use only ASCII letters, digits, '.', '_' and '-', and neither '.' nor '..'";
    Err(invalid(format!("a function cannot be named {name:?}"), next_step))
}

pub(crate) fn check_name(what: &str, name: &str, bytes_max: usize) -> Result<(), Problem> {
    if !(1..=bytes_max).contains(&name.len()) {
        let message = format!("{what} has {} bytes, the limits are 1 to {bytes_max}", name.len());
        return Err(invalid(message, "use a text within the limits"));
    }
    if name.contains(char::is_control) {
        return Err(invalid(format!("{what} {name:?} has a control character"), "use a text without any"));
    }
    Ok(())
}

/// Checks a name that becomes part of the IDs of children.
pub(crate) fn check_id_part(what: &str, name: &str, bytes_max: usize) -> Result<(), Problem> {
    check_name(what, name, bytes_max)?;
    if name.contains(SEPARATOR) {
        let message = format!("{what} {name:?} has a {SEPARATOR}, which separates the parts of a child's ID");
        return Err(invalid(message, "use another character"));
    }
    Ok(())
}

pub(crate) fn check_size(what: &str, text: Option<&str>, bytes_max: usize) -> Result<(), Problem> {
    match text.map_or(0, str::len) {
        bytes if bytes <= bytes_max => Ok(()),
        bytes => Err(invalid(
            format!("{what} has {bytes} bytes, more than the limit of {bytes_max}"),
            "store large data in keys of your own, and pass their names",
        )),
    }
}

pub(crate) fn check_count(what: &str, count: usize, max: usize) -> Result<(), Problem> {
    if count <= max {
        return Ok(());
    }
    Err(invalid(format!("there are {count} {what}, more than the limit of {max}"), "send fewer at once"))
}

/// The start of an error.
pub(crate) fn cut(error: &str) -> String {
    error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned()
}
