"""Measures several candidates in turn, so that slow changes of the machine affect all of them equally."""

from collections.abc import Callable, Hashable, Iterable


def alternate[Candidate: Hashable, Result](
    candidates: Iterable[Candidate], rounds: int, measure: Callable[[Candidate], Result]
) -> dict[Candidate, list[Result]]:
    """Returns each candidate's result of every round. Every second round reverses the order."""
    results: dict[Candidate, list[Result]] = {candidate: [] for candidate in candidates}
    for number in range(rounds):
        for candidate in reversed(results) if number % 2 else results:
            results[candidate].append(measure(candidate))
    return results
