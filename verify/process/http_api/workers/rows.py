"""The rules that every worker keeps. A pause here is the length of a fault, and never waits for an event."""

import os
import time
from collections.abc import Callable
from functools import partial
from signal import SIGHUP, SIGINT, SIGTERM, Signals

from harness.cluster import alive
from harness.deadlines import wait_until
from http_api.workers.stage import GROUP, Stage

# Short enough to end several times in a row, and long enough for renewals on a busy machine.
LEASE_MS = 4000
# Longer than a lease together with the ten seconds in which a client repeats one call.
OUTAGE_S = 16
# Signals within one second count once.
DOUBLED_S, SEPARATE_S = 0.02, 2.0


def failure_harms_only_its_job(behaviour: str, stage: Stage) -> None:
    stage.start(behaviour, "returns")
    stage.wait_for_jobs(f"{behaviour} retrying 1")
    assert stage.begun() == [f"{behaviour} 1", "returns 1"], stage.begun()
    assert not stage.exits_within(0)


def denied_job_dies_at_once(stage: Stage) -> None:
    def grants(kind: str, name: str) -> list[dict[str, str]]:
        return [{"action": each, "keyspace": "default", "kind": kind, "name": name} for each in ("read", "write")]

    cluster, name = stage.cluster, stage.name
    login = cluster.add_user(name, [*grants("streams", name), *grants("groups", "workers")])
    stage.start("finishes", "returns", login=login)
    stage.open_gate()
    stage.wait_for_jobs("finishes dead 1")
    [dead] = cluster.admin("GET", f"{GROUP}/jobs?stream={name}&state=dead")["jobs"]
    assert "lacks" in dead["last_error"], dead
    cluster.grant(f"user:{name}", grants("keys", name))
    cluster.admin("POST", f"{GROUP}/jobs/return", {"stream": name})
    stage.wait_for_jobs()
    assert stage.begun() == ["finishes 1", "returns 1", "finishes 1"], stage.begun()


def blocking_keeps_the_lease(stage: Stage) -> None:
    stage.start("blocks", lease_ms=LEASE_MS)
    assert not stage.rival_takes(5 * LEASE_MS // 2), "the lease has ended"
    assert stage.jobs() == ["blocks running 1"], stage.jobs()
    stage.open_gate()
    stage.wait_for_jobs()
    assert stage.begun() == ["blocks 1"], stage.begun()


def work_is_reported_after_an_outage(behaviour: str, stage: Stage) -> None:
    stage.start(behaviour, lease_ms=LEASE_MS)
    with stage.outage():
        stage.open_gate()
        time.sleep(OUTAGE_S)
    stage.wait_for_jobs()
    assert stage.begun() == [f"{behaviour} 1"], stage.begun()
    if behaviour == "finishes":
        counted = stage.cluster.http(stage.cluster.root, "GET", f"/v1/keyspaces/default/keys/{stage.name}")
        assert counted.body == b"1", counted.body


def outage_costs_no_attempt(stage: Stage) -> None:
    stage.start("waits", lease_ms=LEASE_MS)
    with stage.outage():
        time.sleep(OUTAGE_S)
    stage.open_gate()
    stage.wait_for_jobs()
    assert set(stage.begun()) == {"waits 1"}, stage.begun()


def child_can_be_terminated(stage: Stage) -> None:
    stage.start("child", "returns")
    os.kill(stage.child(), SIGTERM)
    stage.wait_for_jobs("child retrying 1")
    assert not stage.exits_within(0)


def orphan_is_reaped(stage: Stage) -> None:
    stage.start("orphans")
    stage.wait_for_jobs()
    os.kill(orphan := stage.child(), SIGTERM)
    wait_until("the orphan is reaped", lambda: not os.path.exists(f"/proc/{orphan}"))


def doubled_signal_is_one_stop(which: Signals, stage: Stage) -> None:
    stage.start("waits", "returns")
    for _ in range(2):
        stage.signal(which)
        time.sleep(DOUBLED_S)
    assert not stage.exits_within(SEPARATE_S), "the job got no grace period"
    stage.open_gate()
    assert stage.exits_within()
    assert stage.jobs() == ["returns waiting 0"], stage.jobs()


def second_signal_ends_the_grace(stage: Stage) -> None:
    stage.start("waits")
    stage.signal(SIGTERM)
    assert not stage.exits_within(SEPARATE_S), "the job got no grace period"
    stage.signal(SIGTERM)
    assert stage.exits_within()
    assert stage.jobs() == ["waits waiting 0"], stage.jobs()


def end_of_the_grace_releases(stage: Stage) -> None:
    stage.start("waits", grace_ms=500)
    stage.signal(SIGTERM)
    assert stage.exits_within()
    assert stage.jobs() == ["waits waiting 0"], stage.jobs()


def stop_of_the_group_costs_no_attempt(which: Signals, stage: Stage) -> None:
    """A terminal signals its process group. A worker whose child has another group ends it after the grace period."""
    stage.start("child", grace_ms=2000)
    child = stage.child()
    stage.signal(which, whole_group=True)
    assert stage.exits_within()
    assert stage.jobs() == ["child waiting 0"], stage.jobs()
    wait_until("the child ends", lambda: not alive(child))


def stop_of_the_service_costs_no_attempt(stage: Stage) -> None:
    """A service manager signals each process, and the child may be the first to notice."""
    stage.start("child")
    os.kill(stage.child(), SIGTERM)
    time.sleep(DOUBLED_S)
    stage.signal(SIGTERM)
    assert stage.exits_within()
    assert stage.jobs() == ["child waiting 0"], stage.jobs()


# Each row, with the behaviours that a column may lack.
ROWS: dict[str, tuple[Callable[[Stage], None], set[str]]] = {
    **{each: (partial(failure_harms_only_its_job, each), {each}) for each in ("raises", "exits")},
    "denied": (denied_job_dies_at_once, {"finishes"}),
    "blocks": (blocking_keeps_the_lease, {"blocks"}),
    "returns-in-outage": (partial(work_is_reported_after_an_outage, "waits"), set()),
    "finishes-in-outage": (partial(work_is_reported_after_an_outage, "finishes"), {"finishes"}),
    "waits-through-outage": (outage_costs_no_attempt, set()),
    "terminated-child": (child_can_be_terminated, set()),
    "orphan": (orphan_is_reaped, {"orphans"}),
    **{
        f"{name}-{which.name.lower()}": (partial(row, which), set[str]())
        for name, row in (("doubled", doubled_signal_is_one_stop), ("group", stop_of_the_group_costs_no_attempt))
        for which in (SIGINT, SIGTERM, SIGHUP)
    },
    "service-stop": (stop_of_the_service_costs_no_attempt, set()),
    "second-signal": (second_signal_ends_the_grace, set()),
    "end-of-grace": (end_of_the_grace_releases, set()),
}
