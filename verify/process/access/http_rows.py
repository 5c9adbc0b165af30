"""The rows of the HTTP API."""

import json
import time
from typing import Unpack

from fixture import Login
from permissions import (
    ACTIONS_OF_KIND,
    ADMIN,
    ADMIN_OR_OPERATE,
    ALTER_STREAM,
    AUDIT,
    BACKUP,
    BACKUP_OR_MONITOR,
    CONFIGURE_STREAM,
    COPY,
    CREATE_STREAM,
    DELETE_GROUP,
    DELETE_STREAM,
    FUNCTION,
    GROUP,
    KEY,
    LEASES,
    LOCK,
    MANAGE_GROUP,
    MEND_RUNS,
    MONITOR,
    MONITOR_OR_OPERATE,
    OPERATE,
    OTHER_KEY,
    READ_GROUP,
    READ_KEY,
    READ_LOCK,
    READ_RANGE,
    READ_RUNS,
    READ_STREAM,
    ROOT,
    SEE_GROUP,
    SEE_STREAM,
    START_OR_WORK,
    START_RUNS,
    STREAM,
    USER,
    VISIBLE,
    WORK_ON_RUNS,
    WRITE_KEY,
    WRITE_LEASED,
    WRITE_LOCK,
    WRITE_RANGE,
    WRITE_STREAM,
    Permission,
    copy_of,
    on,
)
from rows import DEFAULT, FOREIGN, MARKER, Api, Options, Reply, Row, Shop, quoted

PROVISIONAL_ID = "p-0-0-9f3a2c10b7e4-17"
# The values of the paths' parameters, unless a sample has its own.
PARAMETERS = {"keyspace": "default", "key": KEY, "name": LOCK, "lease": "a0", "stream": STREAM, "group": GROUP}
PARAMETERS |= {"id": PROVISIONAL_ID, "node": "0", "user": "clerk", "role": "clerks", "code": "CONFLICT", "shard": "0"}
PARAMETERS |= {"issuer": "corp", "function": FUNCTION}
# A public key of Ed25519, whose private key nobody has.
KEY_SET = json.dumps({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "Q" * 43}]})
# A shared group, its stream, and the stream's dead letters.
WORKERS, TASKS, FAILED = "shop.packers", "shop.tasks", "shop.failed"
# The name of a delayed record and of a schedule. Neither is due during the test.
LATER, YEAR_MS = "later", 366 * 86_400_000
BINDING = "{bind: [{role: %s, claims: [{name: sub, value: ann}]}]}"


def row(
    request: str, *needs: Permission, body: str = "", header: str = "", hides: bool = False, **options: Unpack[Options]
) -> Row:
    """`request` has the method, the path and values for its parameters: `GET ~/keys/{key}?read=strong key=a`. `~` is
    the path of a keyspace. If the route `hides`, its denial is that of a name which does not exist.
    """
    method, target, *values = request.replace("~", "/v1/keyspaces/{keyspace}").split()
    path = target.format_map(PARAMETERS | dict(value.split("=") for value in values))

    def send(shop: Shop, login: Login | None) -> Reply:
        headers = dict([shop.fill(header).split(": ")]) if header else {}
        data = shop.fill(quoted(body)).encode() if body else None
        response = shop.http(login, method, shop.fill(path), data, headers, shop.node)
        status, code = response.status, response.headers.get("quorate-error")
        if target == "/v1/batch" and status == 200:
            (answer,) = response.json()["answers"]
            status, code = answer["status"], answer.get("json", {}).get("code")
        elif ("transactions:" in body or target.endswith("{function}/work")) and status == 200:
            (outcome,) = response.json().get("transactions") or response.json()["outcomes"]
            problem = outcome.get("problem", {"status": 200, "code": None})
            status, code = problem["status"], problem["code"]
        denial = (401, "UNAUTHENTICATED") if not login else (403, "PERMISSION_DENIED")
        is_denial = (status, code) == denial or (hides and status == 404)
        return Reply(f"{status} {code}" if status >= 300 else None, is_denial, response.body)

    return Row(f"{method} {target.split('?')[0]}", needs, send, **options)


def of_jobs(request: str, *needs: Permission, body: str = "", **options: Unpack[Options]) -> Row:
    """A route below the shared group."""
    method, target = request.split()
    return row(f"{method} ~/groups/{{group}}/{target} group={WORKERS}", *needs, body=body, **options)


def of_delayed(request: str, *needs: Permission, body: str = "", **options: Unpack[Options]) -> Row:
    """A route below the stream, for its delayed record or its schedule."""
    method, target = request.split()
    return row(f"{method} ~/streams/{{stream}}/{target} id={LATER} name={LATER}", *needs, body=body, **options)


def of_runs(request: str, *needs: Permission, body: str = "", **options: Unpack[Options]) -> Row:
    """A route below the function."""
    method, target = request.split()
    return row(f"{method} ~/functions/{{function}}/{target}", *needs, body=body, **options)


def of_worker(run: str, operation: str, *needs: Permission, **options: Unpack[Options]) -> Row:
    """An operation of the job that owns a run."""
    body = f"{{operations: [{{id: {run}, offset: ${run}_offset, token: ${run}_token, {operation}}}]}}"
    return of_runs("POST work", *WORK_ON_RUNS, *needs, body=body, **options)


def txn(case: str, body: str, *needs: Permission, reads: bool = False, feature: str = "") -> Row:
    return row("POST ~/txn", *needs, body=f"{{{body}}}", case=case, reads=reads, feature=feature)


def stock(shop: Shop) -> None:
    shop.stock_leases()
    shop.admin("POST", "/v1/issuers", {"name": "corp", "url": "corp", "audiences": ["shop"], "keys": KEY_SET})
    shop.admin("PUT", "/v1/keyspaces/counts", {"values": "counter", "on_partition": "degrade"})
    shop.admin("POST", f"/v1/keyspaces/counts/values/{KEY}", {"operations": [{"increment": {"by": 9}}]})
    shop.admin("PUT", "/v1/keyspaces/likes", {"replication": "leaderless", "read": "eventual"})
    shop.admin("PUT", f"{DEFAULT}/streams/shop.dead")
    shop.admin("PUT", f"{DEFAULT}/keys/shop/link", OTHER_KEY.encode())
    shop.admin("PUT", f"/v1/keyspaces/{FOREIGN}/protection")
    stock_jobs(shop)
    stock_delayed(shop)
    shop.stock_runs()


def stock_delayed(shop: Shop) -> None:
    shop.set_number("$tomorrow", due_ms := round(time.time() * 1000) + 86_400_000)
    shop.admin(
        "PUT", f"{DEFAULT}/streams/{STREAM}/delayed/{LATER}", {"record": {"value": MARKER, "deliver_at_ms": due_ms}}
    )
    shop.admin(
        "PUT", f"{DEFAULT}/streams/{STREAM}/schedules/{LATER}", {"record": {"value": MARKER}, "every_ms": YEAR_MS}
    )


def stock_jobs(shop: Shop) -> None:
    """Offsets 0 to 2 become dead jobs, offset 3 is retrying, offset 4 is running, and the others are waiting."""
    shop.admin("PUT", f"{DEFAULT}/streams/{FAILED}")
    shop.admin("PUT", f"{DEFAULT}/streams/{TASKS}", {"attempts_max": 3, "dead_letter": FAILED})
    shop.admin("POST", f"{DEFAULT}/streams/{TASKS}/records/batch", {"records": [{"value": MARKER}] * 9})
    work = f"{DEFAULT}/groups/{WORKERS}/work"
    # No lease ends during the test, since the log must show that denied calls change nothing.
    jobs = shop.admin("POST", work, {"streams": [TASKS], "max": 5, "lease_ms": 1_800_000})["jobs"]
    actions: list[dict[str, object]] = [{"action": "reject"}] * 3
    actions.append({"action": "snooze", "delay_ms": 3_600_000})
    names = [{field: job[field] for field in ("stream", "partition", "offset", "token")} for job in jobs]
    shop.admin("POST", work, {"results": [name | action for name, action in zip(names, actions, strict=False)]})
    shop.set_number("$job_token", jobs[-1]["token"])


def calls(shop: Shop) -> set[str]:
    paths = shop.admin("GET", "/v1/openapi.json")["paths"]
    return {f"{method.upper()} {path}" for path, item in paths.items() for method in item.keys() - {"parameters"}}


READ_COUNT, WRITE_COUNT = (on(action, "keys", KEY, "the key", "counts") for action in ("read", "write"))
READ_LINK = on("read", "keys", "shop/link", "the first keys")
READ_LINKED = on("read", "keys", OTHER_KEY, "the keys that their values name")
READ_FENCE = on("read", "keys", LOCK + "/*", "the lock's prefix")
WRITE_DEAD = on("write", "streams", "shop.dead", "the dead-letter stream")
READ_WORKERS, MANAGE_WORKERS, SEE_WORKERS = (
    on(actions, "groups", WORKERS, "the group") for actions in ("read", "manage", " ".join(ACTIONS_OF_KIND["groups"]))
)
READ_TASKS = on("read", "streams", TASKS, "the stream")
START_CHILD = on("write", "streams", "_runs.shop.mail", "the child's stream `_runs.FUNCTION`")
START = f"{{start: {{function: {FUNCTION}, run: {{id: later}}}}}}"
CHILD = "commit: {sequence: 1, steps: [{name: mail, kind: child, function: shop.mail}]}"
STEP = "commit: {sequence: 1, steps: [{name: book, kind: transaction}], txn: {then: [%s]}}"
MEND = READ_WORKERS, MANAGE_WORKERS
JOB = f"stream: {TASKS}, partition: 0, offset: %d"
RUNNING = f"{JOB % 4}, token: $job_token"
ACK = f"{{ack: {{group: {WORKERS}, {RUNNING}}}}}"
DUE, DELAYED = "deliver_at_ms: $tomorrow", f"stream: {STREAM}, id: {LATER}"
RECORD = f"record: {{value: new, {DUE}}}"
SCHEDULE = f"record: {{value: new}}, every_ms: {YEAR_MS}"
COMPARE = "compares: [{key: shop/a, target: version, result: greater, value: 0}]"
PUT = "{put: {key: shop/a, value: new}}"
AT = "group: shop.billing, stream: shop.orders, partition: 0"
OFFSETS = "{offsets: [{stream: shop.orders, partition: 0, next: 1}]}"
CONTENTS = "{keyspaces: [{name: default, contract: damaged, nodes: 1, shards: 1}]}"
POLL, COMMIT = "{member: m, stream: shop.orders}", "{stream: shop.orders, partition: 0, token: 99, next: 1}"
PIPELINE = "{get: [shop/link], follow: [{times: 1}]}"
BATCH = f"{{requests: [{{method: GET, path: {DEFAULT}/keys/{KEY}}}]}}"
INCREMENT, SET = "{operations: [{increment: {by: 1}}]}", "{operations: [{set: {value: new}}]}"
QUESTION = "{user: clerk, permission: {action: monitor}}"
DRY, PEER = "dry_run: true", "peer: 127.0.0.1:$port"
EVENTS, FENCE = "Accept: text/event-stream", f"Quorate-Fence: {LOCK}:$fence"
READ_AGAIN = "{grant: [{action: read, keyspace: default, prefix: shop/}]}"
READ_FOREIGN = f"{{grant: [{{action: read, keyspace: {FOREIGN}}}]}}"
# `quoted` adds two quotes, which complete the 16 bytes of a digest.
UNKNOWN_DIGEST = "x" * 14
OWNED, UNOWNED = "of the keyspace", "without an owner"

ROWS = [
    # Reads of keys.
    row("GET ~/keys/{key}", READ_KEY, reads=True),
    row("GET ~/keys/{key}?read=eventual", READ_KEY, reads=True, case="eventual"),
    row("GET ~/keys/{key}?revision=1", READ_KEY, reads=True, case="at a revision"),
    row("HEAD ~/keys/{key}", READ_KEY),
    row("GET ~/keys?prefix=shop/&values=true", READ_RANGE, reads=True),
    row("GET ~/keys?prefix=shop/&values=true&delimiter=/", READ_RANGE, reads=True, case="with folders"),
    row("GET ~/watch?prefix=shop/&after=$start&for_ms=300", READ_RANGE, reads=True),
    row("GET ~/collections/{key}", READ_KEY, error="400"),
    row("GET ~/values/{key} keyspace=counts", READ_COUNT),
    row("POST ~/pipeline", READ_LINK, READ_LINKED, body=PIPELINE, reads=True),
    row("POST /v1/batch", READ_KEY, body=BATCH, reads=True, case="each request by itself, such as a read of a key"),
    row("GET ~/backup?format=2", COPY),
    row("GET ~/backup?format=2&read=eventual", COPY, case="without a majority"),
    row("POST ~/backup?format=2", COPY, body=UNKNOWN_DIGEST),
    row("GET ~/backup/pending keyspace=counts", copy_of("counts")),
    row("GET ~/cut", VISIBLE),
    row("POST ~/cut", COPY),
    row("PUT ~/cut?cut=1", COPY),
    row("DELETE ~/cut?cut=1", COPY),
    row("GET ~/revision?at_ms=1", VISIBLE),
    row("GET ~/rewind?prefix=shop/&to=1&shard=$shard", READ_RANGE, reads=True),
    # Transactions.
    txn("a compare", COMPARE, READ_KEY),
    txn("`get`", "then: [{get: {key: shop/a}}]", READ_KEY, reads=True),
    txn("`range`", "then: [{range: {prefix: shop/}}]", READ_RANGE, reads=True, feature="range-in-txn"),
    txn("`put`", f"then: [{PUT}]", WRITE_KEY),
    txn("a compare, and `put` in `else`", f"{COMPARE}, else: [{PUT}]", READ_KEY, WRITE_KEY),
    txn("a nested `put`", f"then: [{{txn: {{then: [{PUT}]}}}}]", WRITE_KEY),
    txn("`put` with a lease", "then: [{put: {key: shop/a, value: 1x, lease: a0}}]", WRITE_KEY, WRITE_LEASED),
    txn("`delete`", "then: [{delete: {key: shop/a}}]", WRITE_KEY),
    txn("`increment`", "then: [{increment: {key: shop/a, by: 1}}]", READ_KEY, WRITE_KEY),
    txn("`append`", "then: [{append: {stream: shop.orders, value: new}}]", WRITE_STREAM),
    txn(
        "`commit_offset`",
        f"then: [{{commit_offset: {{{AT}, next: 0, stream_id: $stream_id}}}}]",
        READ_GROUP,
        READ_STREAM,
    ),
    # Writes of keys.
    row("PUT ~/keys/{key}", WRITE_KEY, body="new"),
    row("PUT ~/keys/{key}", WRITE_KEY, READ_FENCE, body="new", header=FENCE, case="with a fence", feature="locks"),
    row("PUT ~/keys/{key}?lease=a0", WRITE_KEY, WRITE_LEASED, body="new", case="with a lease"),
    row("POST ~/values/{key}", WRITE_KEY, body=SET, case="`set`"),
    row("POST ~/values/{key} keyspace=counts", READ_COUNT, WRITE_COUNT, body=INCREMENT, case="`increment`"),
    row(
        "POST ~/rewind",
        READ_KEY,
        WRITE_KEY,
        body="{shard: $shard, to: 1, from: 2, keys: [shop/a]}",
        case="for each key",
    ),
    row("DELETE ~/keys/{key}", WRITE_KEY),
    # Leases, locks and elections.
    row("POST ~/leases", LEASES, body="{ttl_ms: 600000}"),
    row("GET ~/leases", LEASES),
    row("GET ~/leases/{lease} lease=f1", LEASES, filters=True),
    row("POST ~/leases/{lease}/keepalive", WRITE_LEASED),
    row("DELETE ~/leases/{lease}", WRITE_LEASED),
    row("GET ~/locks/{name}", READ_LOCK, reads=True, feature="locks"),
    row("GET ~/elections/{name}", READ_LOCK, reads=True, feature="locks"),
    row("POST ~/locks/{name}", WRITE_LOCK, body="{lease: b1}", feature="locks"),
    row("POST ~/elections/{name}", WRITE_LOCK, body="{lease: b1}", feature="locks"),
    row("PUT ~/elections/{name}", READ_LOCK, WRITE_LOCK, body="{lease: b1, token: $fence, value: new}"),
    row("DELETE ~/locks/{name}?lease=b1", WRITE_LOCK),
    row("DELETE ~/elections/{name}?lease=b1", WRITE_LOCK),
    txn("`delete` of a range", "then: [{delete: {prefix: shop/}}]", WRITE_RANGE, feature="range-in-txn"),
    # Delayed records and schedules.
    of_delayed("GET delayed", READ_STREAM, reads=True),
    of_delayed("GET delayed/{id}", READ_STREAM, reads=True),
    of_delayed("PUT delayed/{id}", WRITE_STREAM, body=f"{{{RECORD}}}"),
    of_delayed("PATCH delayed/{id}", WRITE_STREAM, body=f"{{{DUE}}}"),
    of_delayed("DELETE delayed/{id}", WRITE_STREAM),
    txn("`put_delayed`", f"then: [{{put_delayed: {{stream: {STREAM}, name: {LATER}, {RECORD}}}}}]", WRITE_STREAM),
    txn("`move_delayed`", f"then: [{{move_delayed: {{{DELAYED}, {DUE}}}}}]", WRITE_STREAM),
    txn("`cancel_delayed`", f"then: [{{cancel_delayed: {{{DELAYED}}}}}]", WRITE_STREAM),
    of_delayed("GET schedules", READ_STREAM, reads=True),
    of_delayed("GET schedules/{name}", READ_STREAM, reads=True),
    of_delayed("PUT schedules/{name}", WRITE_STREAM, body=f"{{{SCHEDULE}}}"),
    of_delayed("POST schedules/{name}/pause", WRITE_STREAM),
    of_delayed("POST schedules/{name}/resume", WRITE_STREAM),
    of_delayed("POST schedules/{name}/run", READ_STREAM, WRITE_STREAM),
    of_delayed("DELETE schedules/{name}", WRITE_STREAM),
    txn("`put_schedule`", f"then: [{{put_schedule: {{stream: {STREAM}, name: {LATER}, {SCHEDULE}}}}}]", WRITE_STREAM),
    txn("`delete_schedule`", f"then: [{{delete_schedule: {{stream: {STREAM}, name: {LATER}}}}}]", WRITE_STREAM),
    # Streams and groups.
    row("GET ~/streams", VISIBLE, filters=True),
    row("GET ~/streams/{stream}", SEE_STREAM),
    row("GET ~/streams/{stream}/records", READ_STREAM, reads=True),
    row("GET ~/streams/{stream}/records?for_ms=300", READ_STREAM, header=EVENTS, reads=True, case="as events"),
    row("POST ~/streams/{stream}/records", WRITE_STREAM, body="new"),
    row("POST ~/streams/{stream}/records/batch", WRITE_STREAM, body="{records: [{value: new}]}"),
    row("GET ~/groups", VISIBLE, filters=True),
    row("GET ~/groups/{group}", SEE_GROUP),
    row("POST ~/groups/{group}/poll", READ_GROUP, READ_STREAM, body=POLL, reads=True),
    row("POST ~/groups/{group}/commit", READ_GROUP, READ_STREAM, body=COMMIT, error="FENCED"),
    row("PUT ~/groups/{group}/offsets", MANAGE_GROUP, SEE_STREAM, body=OFFSETS),
    row("DELETE ~/groups/{group}", DELETE_GROUP),
    row("PUT ~/streams/{stream}", CREATE_STREAM),
    row("PATCH ~/streams/{stream}", ALTER_STREAM, CONFIGURE_STREAM, body="{retention_s: 9000}"),
    row(
        "PATCH ~/streams/{stream}",
        ALTER_STREAM,
        CONFIGURE_STREAM,
        WRITE_DEAD,
        body="{attempts_max: 3, dead_letter: shop.dead}",
        case="with `dead_letter`",
    ),
    row("POST ~/streams/{stream}/trim", DELETE_STREAM, body="{partition: 0, before: 1}"),
    row("PUT ~/streams/{stream}/protection", ADMIN_OR_OPERATE),
    row("DELETE ~/streams/{stream}/protection", ADMIN_OR_OPERATE),
    row("DELETE ~/streams/{stream}", DELETE_STREAM),
    # Jobs.
    of_jobs("GET queues", SEE_WORKERS),
    of_jobs(f"GET jobs?stream={TASKS}&state=waiting", READ_WORKERS, READ_TASKS, reads=True),
    of_jobs(f"GET jobs?stream={TASKS}&state=dead", READ_WORKERS, READ_TASKS, reads=True, case="dead"),
    of_jobs(
        "POST work", READ_WORKERS, READ_TASKS, body=f"{{streams: [{TASKS}], max: 1, lease_ms: 1800000}}", reads=True
    ),
    of_jobs("POST work", READ_WORKERS, READ_TASKS, body=f"{{results: [{{{RUNNING}, action: renew}}]}}", case="results"),
    txn("`ack`", f"then: [{ACK}]", READ_WORKERS, READ_TASKS),
    of_jobs(
        "POST work",
        READ_WORKERS,
        READ_TASKS,
        WRITE_KEY,
        body=f"{{transactions: [{{txn: {{then: [{PUT}, {ACK}]}}, idempotency_key: finish}}]}}",
        case="each transaction by itself, such as an `ack` with a `put`",
        error="FENCED",
    ),
    of_jobs("POST jobs/run", *MEND, READ_TASKS, body=f"{{{JOB % 3}}}"),
    of_jobs("POST jobs/cancel", *MEND, READ_TASKS, body=f"{{{JOB % 3}}}"),
    of_jobs("POST jobs/return", *MEND, READ_TASKS, body=f"{{{JOB % 1}}}"),
    of_jobs("POST jobs/return", *MEND, READ_TASKS, body=f"{{stream: {TASKS}}}", case="all jobs"),
    of_jobs(f"GET flow?stream={TASKS}", READ_WORKERS, READ_TASKS),
    of_jobs("PUT flow", *MEND, READ_TASKS, body=f"{{stream: {TASKS}, concurrency: 1000}}"),
    of_jobs(f"GET keys?stream={TASKS}", READ_WORKERS, READ_TASKS),
    of_jobs("POST keys/cancel", *MEND, READ_TASKS, body=f"{{stream: {TASKS}, key: acme}}"),
    # Durable functions.
    row("GET ~/functions", VISIBLE, filters=True),
    row("PUT ~/functions/{function}", START_OR_WORK),
    of_runs("POST start", START_RUNS, body="{runs: [{id: new}]}"),
    txn("`start`", f"then: [{START}]", START_RUNS),
    txn("`start` and `put`", f"then: [{START}, {PUT}]", START_RUNS, WRITE_KEY),
    of_runs("GET runs", READ_RUNS),
    of_runs("GET run?id=done", READ_RUNS, reads=True),
    of_runs("POST results", READ_RUNS, body="{ids: [done]}", reads=True),
    of_worker("busy", "claim: {attempt: 1}", reads=True),
    of_worker("busy", STEP % PUT, WRITE_KEY, case="a step's transaction by itself, such as a `put`"),
    of_worker("parent", CHILD, START_CHILD, case="a step that starts a child"),
    of_runs("POST signal", START_RUNS, body="{id: busy, name: paid}"),
    of_runs("POST cancel", START_RUNS, body="{id: busy}"),
    of_runs("POST resume", READ_RUNS, MEND_RUNS, body="{id: parent}"),
    of_runs("POST advance", READ_RUNS, MEND_RUNS, body="{by_ms: 1}"),
    of_runs("POST delete", READ_RUNS, MEND_RUNS, body="{id: done}"),
    # Partitions.
    row("GET ~/provisional", COPY),
    row("GET ~/provisional/{id}", VISIBLE),
    row("POST ~/provisional/{id}/decision", ADMIN, body="{decision: refuse}", error="KEY_NOT_FOUND"),
    row("GET ~/outcomes?for_ms=20", COPY),
    row("GET ~/differences", COPY),
    row("POST ~/differences/{id}/undo", ADMIN, error="KEY_NOT_FOUND"),
    row("DELETE ~/differences/{id}", ADMIN, error="KEY_NOT_FOUND"),
    row("DELETE ~/differences", ADMIN),
    row("GET ~/reservations/{key} keyspace=counts", READ_COUNT),
    row("POST ~/reservations/{key} keyspace=counts", READ_COUNT, WRITE_COUNT, body="{reserve: 1}"),
    row("GET ~/conflicts keyspace=likes", copy_of("likes")),
    row("GET /v1/lost-writes", USER, case="the writes of the keyspaces that the user may read whole"),
    row("DELETE /v1/lost-writes?ids=write-1-1-1", OPERATE),
    # Keyspaces.
    row("GET /v1/keyspaces", USER, filters=True),
    row("GET ~", VISIBLE),
    row("GET ~/leaders", VISIBLE),
    row("POST /v1/contracts/check", USER, body="{ack: all}"),
    row("POST /v1/contracts/check?keyspace=default&alter=true", VISIBLE, body="{ack: all}", case="with `alter`"),
    row("GET ~/hash", COPY),
    row("PUT ~ keyspace=new", OPERATE),
    row("PATCH ~", OPERATE, body="{quota_bytes: 1000000000}", case="`quota_bytes` and `requests_per_s`"),
    row("PATCH ~", OPERATE, body="{disk_quota_bytes: 1000000000}", case="`disk_quota_bytes`"),
    row("PATCH ~", ADMIN, body="{idempotency_ttl_s: 9000}", case="other fields"),
    row("POST ~/compact", ADMIN, body="{revision: 1, shard: $shard}"),
    row("POST ~/compact?position=$first", ADMIN, case="up to a position"),
    row("POST ~/restore?backup=" + "0" * 32, ADMIN, body="damaged", error="422"),
    row("POST ~/rebuild keyspace=likes", OPERATE, error="INVALID_ARGUMENT"),
    row("GET /v1/protections", USER, filters=True),
    row("PUT ~/protection", ADMIN_OR_OPERATE),
    row("DELETE ~/protection", ADMIN_OR_OPERATE),
    row("DELETE ~ keyspace=likes", OPERATE),
    # Users.
    row("GET /v1/whoami", USER),
    row("GET /v1/users", USER, filters=True),
    row("GET /v1/users/{user}", ADMIN, hides=True, case=f"another user {OWNED}"),
    row("POST /v1/users", ADMIN, body="{name: new, owner: default}", case=f"a user {OWNED}"),
    row("POST /v1/users", ROOT, body="{name: boss, owner: default, roles: [root]}", case="with the role `root`"),
    row("PATCH /v1/users/{user}", ADMIN, body="{limits: {connections: 9}}", case=f"a user {OWNED}"),
    row("PATCH /v1/users/{user} user=" + FOREIGN, ROOT, body="{disabled: true}", case=f"a user {UNOWNED}"),
    row("GET /v1/issuers", USER),
    row("POST /v1/issuers", ROOT, body="{name: new, url: new, audiences: [shop], keys: none}", error="422"),
    row("PATCH /v1/issuers/{issuer}", ADMIN, body=BINDING % "clerks", case=f"a role {OWNED}"),
    row("PATCH /v1/issuers/{issuer}", ROOT, body=BINDING % "root", case=f"a role {UNOWNED}"),
    row("POST /v1/issuers/{issuer}/refresh", ROOT, error="422"),
    row("DELETE /v1/issuers/{issuer}", ROOT),
    row("GET /v1/login"),
    row("GET /v1/login/check"),
    row("GET /v1/roles", USER, filters=True),
    row("GET /v1/roles/{role}", ADMIN, hides=True, case=f"a role {OWNED} that the user does not have"),
    row("PATCH /v1/roles/{role}", ADMIN, body=READ_AGAIN, case=f"a role {OWNED}"),
    row("PATCH /v1/roles/{role} role=anonymous", ROOT, body="{audit: writes}", case=f"a role {UNOWNED}"),
    row("DELETE /v1/roles/{role}", ADMIN, case=f"a role {OWNED}"),
    row("PATCH /v1/roles/{role} role=porters", ROOT, body=READ_FOREIGN, case="a grant outside the role's owner"),
    row("GET /v1/tokens", USER, filters=True),
    row("POST /v1/tokens", ADMIN, body="{user: clerk}", case=f"for another user {OWNED}"),
    row("POST /v1/tokens", ROOT, body="{user: admin}", case=f"for another user {UNOWNED}"),
    row("DELETE /v1/tokens/{id} id=$token", ADMIN, hides=True, case=f"of another user {OWNED}"),
    row("POST /v1/access/check", ADMIN, body=QUESTION, hides=True, case=f"about another user {OWNED}"),
    row("DELETE /v1/users/{user}", ADMIN, case=f"a user {OWNED}"),
    row("GET /v1/access", MONITOR),
    row("PATCH /v1/access", ROOT, body="{stale_s: 9000}"),
    row("POST /v1/access/enable", ROOT, body=f"{{{DRY}}}"),
    row("GET /v1/audit", AUDIT),
    row("GET /v1/kafka/users", ROOT),
    row("PUT /v1/kafka/users/{user} user=producer", ROOT, body="{password: correct-horse}"),
    row("DELETE /v1/kafka/users/{user} user=producer", ROOT),
    # The cluster.
    row("GET /healthz"),
    row("GET /readyz"),
    row("GET /servez"),
    row("GET /v1/openapi.json"),
    row("GET /errors/{code}"),
    row("GET /metrics", MONITOR),
    row("GET /v1/status", MONITOR),
    row("GET /v1/cluster", MONITOR),
    row("GET /v1/events", MONITOR),
    row("GET /v1/top", MONITOR),
    row("GET /v1/top/largest", MONITOR, filters=True),
    row("GET /v1/slow", MONITOR),
    row("POST /v1/plan", MONITOR),
    row("GET /v1/ledger", ROOT),
    row("GET /v1/nodes", USER),
    row("PUT /v1/nodes/{node} node=9", OPERATE, body=f"{{{DRY}, {PEER}}}", error="400"),
    row("PATCH /v1/nodes/{node}", OPERATE, body=f"{{{DRY}, zone: west}}"),
    row("POST /v1/nodes/{node}/promote", OPERATE, body=f"{{{DRY}}}"),
    row("POST /v1/nodes/{node}/cancel-removal", OPERATE, body=f"{{{DRY}}}"),
    row("POST /v1/nodes/{node}/remove", OPERATE, body=f"{{{DRY}}}", error="400"),
    row("POST /v1/nodes/{node}/replace", OPERATE, body=f"{{{DRY}, new_disk: true}}", error="400"),
    row("POST /v1/standby/switch", OPERATE, body=f"{{{DRY}, to: 0}}"),
    row("GET /v1/placer", MONITOR_OR_OPERATE),
    row("PUT /v1/placer/hold", OPERATE),
    row("DELETE /v1/placer/hold", OPERATE),
    row("GET ~/reshard", ADMIN),
    row("POST ~/reshard/plan", ADMIN, body="{shards: 2}"),
    row("POST ~/reshard/start", OPERATE, ADMIN, body="{shards: 65}", error="INVALID_ARGUMENT"),
    row("POST ~/reshard?restore=true", OPERATE, ADMIN, body="{shards: 65}", error="INVALID_ARGUMENT"),
    row("PUT ~/reshard?reshard=1", OPERATE, ADMIN, error="CONFLICT"),
    row("POST ~/reshard/freeze?reshard=1", OPERATE, ADMIN, error="CONFLICT"),
    row("POST ~/reshard/switch?reshard=1", OPERATE, ADMIN, error="CONFLICT"),
    row("DELETE ~/reshard", OPERATE),
    row("POST ~/place", OPERATE, body="{replicas: 7}", error="422"),
    row("PUT ~/lead-in", OPERATE, body="{zones: [nowhere]}", error="422"),
    row("POST ~/shards/{shard}/move", OPERATE, body="{from: 0, to: 9}", error="422"),
    row("PUT ~/shards/{shard}/leader", OPERATE, body="{node: 9}", error="422"),
    row("DELETE ~/shards/{shard}/pin", OPERATE),
    row("GET /v1/backup", BACKUP),
    row("GET /v1/backup?read=eventual", BACKUP, case="without a majority"),
    row("PUT /v1/backup/last", BACKUP),
    row("GET /v1/backup/last", BACKUP_OR_MONITOR),
    row("POST /v1/restore/check?backup=ab", ADMIN, body=CONTENTS, error="INVALID_ARGUMENT"),
    row("POST /v1/restore", ROOT, body="damaged", error="422"),
    row("POST /v1/defragment", OPERATE),
    row("GET /v1/upgrade", MONITOR),
    row("PUT /v1/upgrade/hold", OPERATE),
    row("DELETE /v1/upgrade/hold", OPERATE),
    row("POST /v1/upgrade/finalize", OPERATE),
]

INTRODUCTION = """`…` stands for `/v1/keyspaces/{keyspace}`.
A denial has the status 403, or 401 without a login. A user, role or token that the caller may not see
gives 404. Users may see themselves, change their own password, and manage their own tokens."""

API = Api("HTTP", INTRODUCTION, ROWS, calls, stock)
