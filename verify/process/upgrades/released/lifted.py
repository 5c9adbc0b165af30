"""The released checks that expect a behaviour which the upgrade notes have changed. No other check may fail."""

from collections.abc import Mapping
from dataclasses import dataclass

# Each check's name, with the description of its failure, or None if it passed.
Failures = Mapping[str, str | None]


@dataclass(frozen=True)
class LiftedRefusal:
    part: str
    # The name of a test, or PAGE:LINE of a command.
    check: str
    # A text in the failure, so that the entry hides no other failure of the check.
    fails_with: str
    reason: str


LIFTED = [
    LiftedRefusal(
        "python_tests",
        "tests.test_functions.test_a_scan_shows_one_instant_until_that_is_compacted",
        "CompactedError",
        "a scan fails instead of continuing at a later moment",
    ),
    LiftedRefusal("manual", "docs/reference/http-api.md:93", '"next":"757365722f32.', "cursors have a position"),
    LiftedRefusal("manual", "docs/reference/http-api.md:111", '"next":"r757365722f3100.', "cursors have a position"),
    LiftedRefusal(
        "manual", "docs/reference/http-api.md:119", '"next":null,"position":', "each list shows its position"
    ),
    LiftedRefusal(
        "manual",
        "docs/operating/scaling.md:94",
        "the cluster itself runs its reshards",
        "a reshard needs the new command line",
    ),
    LiftedRefusal(
        "python_tests",
        "tests.test_jobs.test_a_refused_reject_fails_the_attempt",
        "'dead': 1",
        "a rejected job needs no dead-letter stream",
    ),
    *(
        LiftedRefusal(part, check, fails_with, "a return names the stream of the jobs")
        for part, check, fails_with in [
            ("python_tests", "tests.test_jobs.test_the_calls_of_a_job_and_of_an_operator", "copies of dead jobs"),
            ("manual", "docs/reference/jobs.md:125", "copies of dead jobs"),
            ("recipes", "docs/recipes/jobs.md:174", "copies of dead jobs"),
            ("recipes", "docs/recipes/jobs.md:176", "0 attempts"),
            ("recipes_today", "docs/recipes/jobs.md:174", "copies of dead jobs"),
            ("recipes_today", "docs/recipes/jobs.md:176", "0 attempts"),
        ]
    ),
]


def verdict(part: str, failures: Failures) -> str:
    """Requires that exactly the listed checks of a part have failed."""
    assert failures, "no check has run"
    listed = {entry.check: entry for entry in LIFTED if entry.part == part}
    wrong = [f"{check} fails:\n{text}" for check, text in failures.items() if text is not None and check not in listed]
    for check, entry in listed.items():
        if (text := failures.get(check)) is None:
            wrong.append(f"{check} passes or does not exist: remove it from lifted.py")
        elif entry.fails_with not in text:
            wrong.append(f"{check} fails without {entry.fails_with!r}:\n{text}")
        else:
            print(f"      left out: {check}: {entry.reason}", flush=True)
    assert not wrong, "\n".join(wrong)
    return f"{len(failures) - len(listed)} checks pass, {len(listed)} left out"
