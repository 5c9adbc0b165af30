"""Runs steps side by side, as far as their loads and their builds allow."""

import os
import signal
import time
from collections.abc import Sequence

import report
import tree
from process import RunningStep
from record import Record, StepResult, Verdict
from steps import Load, Step, Tier

PROCESSORS_OF = {Load.WAITS: 0.5, Load.WORKS: 1.0, Load.COMPUTES: 0.0}
POLL_S = 0.05
PROGRESS_S = 120


def fits(step: Step, running: Sequence[Step]) -> bool:
    """Returns whether the step may start beside the running steps."""
    loads = [step.load, *(other.load for other in running)]
    if Load.ALONE in loads:
        return not running
    # A build or a simulation uses all processors by itself.
    return loads.count(Load.COMPUTES) <= 1 and sum(map(PROCESSORS_OF.__getitem__, loads)) <= processors()


def processors() -> int:
    return len(os.sched_getaffinity(0))


class Scheduler:
    """No step starts after `minutes`. Running steps then finish, so that no finding is lost."""

    def __init__(self, record: Record, minutes: float, stops_at_failure: bool) -> None:
        self.results: list[StepResult] = []
        self._record, self._minutes, self._stops_at_failure = record, minutes, stops_at_failure
        self._began = time.monotonic()
        self.is_stopped = False
        for which in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(which, self._stop)

    def elapsed_s(self) -> float:
        return time.monotonic() - self._began

    def may_start(self) -> bool:
        return not self.is_stopped and self.elapsed_s() < self._minutes * 60

    def run(self, planned: Sequence[Step]) -> None:
        """Runs the steps. A step gets no verdict if one of its builds fails, or if the run stops first."""
        tested = tree.current()
        needed = sorted({need for step in planned for need in step.needs})
        unbuilt = {step.name for step in planned if step.tier is Tier.BUILDS}
        waiting = list(planned)
        running: list[RunningStep] = []
        shown_s = self.elapsed_s()
        try:
            while not self.is_stopped:
                for step in list(waiting):
                    if self.may_start() and not step.needs & unbuilt and fits(step, [one.step for one in running]):
                        waiting.remove(step)
                        running.append(RunningStep(step, needed))
                        report.started(step, self.elapsed_s())
                if not running:
                    return
                time.sleep(POLL_S)
                if self.elapsed_s() - shown_s > PROGRESS_S:
                    shown_s = self.elapsed_s()
                    for one in running:
                        report.progress(one.step, one.log, shown_s)
                for one in list(running):
                    if result := one.poll(tested):
                        running.remove(one)
                        self._record.add(result)
                        self.results.append(result)
                        report.ended(result, one.log, self.elapsed_s(), len(waiting) + len(running))
                        if result.verdict is not Verdict.FAILED:
                            unbuilt.discard(result.step)
                        elif self._stops_at_failure:
                            self._stop()
        finally:
            for one in running:
                one.interrupt()
            while running := [one for one in running if not one.poll(tested)]:
                time.sleep(POLL_S)

    def _stop(self, *_: object) -> None:
        self.is_stopped = True
