"""The rows of the etcd API. Samples are sent as JSON, which the server turns into calls of its gRPC services."""

import contextlib
import http.client
import json
import re
import subprocess
from pathlib import Path
from typing import Any, Unpack

from harness.api_clients import WAIT_S, Login, b64, exchange
from permissions import (
    ADMIN,
    ADMIN_OR_OPERATE,
    COPY,
    LEASES,
    LOCK,
    MONITOR,
    OPERATE,
    READ_KEY,
    READ_LEASED,
    READ_LOCK,
    READ_RANGE,
    ROOT,
    USER,
    VISIBLE,
    WRITE_KEY,
    WRITE_LEASED,
    WRITE_LOCK,
    WRITE_RANGE,
    Permission,
    on,
)
from rows import KEY_LEASE, LOCK_LEASE, Api, Options, Reply, Row, Shop, quoted

METHODS = Path(__file__).resolve().parents[3] / "shell/etcd-rpc/src/generated/methods.rs"
METRICS = "GET /metrics"
INVALID_ARGUMENT, PERMISSION_DENIED, UNAUTHENTICATED = 3, 7, 16


def reply(login: Login | None, code: int, message: str, data: bytes) -> Reply:
    is_anonymous = code == UNAUTHENTICATED or (code == INVALID_ARGUMENT and "user" in message and "empty" in message)
    is_denial = code == PERMISSION_DENIED if login else is_anonymous
    return Reply(f"{code} {message}" if code else None, is_denial, data)


def status_of(document: Any) -> tuple[int, str]:
    """The gRPC status in a response, or in a line of a stream."""
    if isinstance(document.get("error"), dict):
        return document["error"]["grpc_code"], document["error"]["message"]
    if reason := document.get("result", {}).get("cancel_reason"):
        return (PERMISSION_DENIED if "permission denied" in reason else INVALID_ARGUMENT), reason
    return document.get("code", 0), document.get("message", "")


def row(method: str, path: str, sample: str, *needs: Permission, lines: int = 1, **options: Unpack[Options]) -> Row:
    """In the sample, `@` precedes bytes. At most `lines` responses of a stream are read."""
    text = re.sub(r'"@([^"]*)"', lambda word: f'"{b64(word[1])}"', quoted(f"{{{sample}}}"))

    def send(shop: Shop, login: Login | None) -> Reply:
        address = shop.cluster.etcd_address(shop.node)
        with contextlib.closing(http.client.HTTPConnection(*address, timeout=WAIT_S)) as connection:
            connection.request("POST", f"/v3/{path}", shop.fill(text), {"Authorization": login.token} if login else {})
            response, data, code, message = connection.getresponse(), b"", 0, ""
            for _ in range(lines):
                if code or not (line := response.readline()):
                    break
                data, (code, message) = data + line, status_of(json.loads(line))
        # A watch has one reason for both kinds of denial.
        is_anonymous_watch = path == "watch" and code == PERMISSION_DENIED and not login
        return reply(login, UNAUTHENTICATED if is_anonymous_watch else code, message, data)

    return Row(method, needs, send, **options)


def grpc_row(method: str, message: bytes, *needs: Permission, **options: Unpack[Options]) -> Row:
    """A row of a method that has no JSON form."""

    def send(shop: Shop, login: Login | None) -> Reply:
        sent, received = Path(shop.cluster.folder, "grpc-request"), Path(shop.cluster.folder, "grpc-headers")
        sent.write_text(f"content-type: application/grpc\nte: trailers\n{f'token: {login.token}' if login else ''}")
        url = "http://{}:{}/etcdserverpb.{}".format(*shop.cluster.etcd_address(shop.node), method)
        command = ["curl", "-sS", "--noproxy", "*", "--http2-prior-knowledge", "-H", f"@{sent}", "-D", str(received)]
        frame = b"\0" + len(message).to_bytes(4) + message
        run = subprocess.run([*command, "--data-binary", "@-", url], input=frame, capture_output=True, timeout=WAIT_S)
        headers = dict(re.findall(r"(?m)^(grpc-\w+): ?(.*)$", received.read_text()))
        assert "grpc-status" in headers, run.stderr
        return reply(login, int(headers["grpc-status"]), headers.get("grpc-message", ""), run.stdout)

    return Row(method, needs, send, **options)


def send_metrics(shop: Shop, login: Login | None) -> Reply:
    headers = {"Authorization": f"Bearer {login.token}"} if login else {}
    response = exchange(shop.cluster.etcd_address(shop.node), "GET", "/metrics", None, headers)
    return reply(login, *((0, "") if response.status == 200 else status_of(response.json())), response.body)


def send_move_leader(shop: Shop, login: Login | None) -> Reply:
    """Only the leader takes this call. The sample names the leader itself, whose member ID is its number plus 1."""
    leader = shop.leader()
    response = shop.cluster.etcd(login, "maintenance/transfer-leadership", {"targetID": leader + 1}, leader)
    return reply(login, *status_of(response.json()), response.body)


def txn(case: str, sample: str, *needs: Permission, reads: bool = False) -> Row:
    return row("KV/Txn", "kv/txn", sample, *needs, case=case, reads=reads)


def calls(_shop: Shop) -> set[str]:
    return {METRICS, *re.findall(r'\("/\w+\.(\w+/\w+)"', METHODS.read_text())}


ONE, RANGE, NAME = "key: @shop/a", "key: @shop/, range_end: @shop0", f"name: @{LOCK}"
NEW, LEASE, HOLDER = f"{ONE}, value: @new", f"ID: {KEY_LEASE}", f"{LOCK}/{LOCK_LEASE:x}"
COMPARE, PUT = f"compare: [{{{ONE}, result: GREATER, target: VERSION, version: 0}}]", f"{{request_put: {{{NEW}}}}}"
LEADER = f"leader: {{{NAME}, key: @{HOLDER}, rev: $etcd_fence, lease: {LOCK_LEASE}}}"
READ_HOLDER, WRITE_HOLDER = (on(action, "keys", HOLDER, "the holder's key") for action in ("read", "write"))
PEER, GRANT = "peerURLs: [http://127.0.0.1:$port]", f"name: clerks, perm: {{permType: READ, {RANGE}}}"
COPIES = b64("QUORATE COPIES READ 0000000A")
OWNED = "of the keyspace"

ROWS = [
    row("KV/Range", "kv/range", RANGE, READ_RANGE, reads=True),
    row("KV/Range", "kv/range", ONE, READ_KEY, reads=True, case="one key"),
    row("KV/Range", "kv/range", f"{ONE}, serializable: true", READ_KEY, reads=True, case="one key, serializable"),
    grpc_row("KV/RangeStream", b"\x0a\x05shop/\x12\x05shop0", READ_RANGE, reads=True),
    row("Watch/Watch", "watch", f"create_request: {{{RANGE}, start_revision: 2}}", READ_RANGE, lines=2, reads=True),
    txn("a compare", COMPARE, READ_KEY),
    txn("a range", f"success: [{{request_range: {{{RANGE}}}}}]", READ_RANGE, reads=True),
    txn("a compare, and a put in `failure`", f"{COMPARE}, failure: [{PUT}]", READ_KEY, WRITE_KEY),
    row("KV/Put", "kv/put", f"{NEW}, prev_kv: true", READ_KEY, WRITE_KEY, reads=True, case="with `prev_kv`"),
    txn("a nested put", f"success: [{{request_txn: {{success: [{PUT}]}}}}]", WRITE_KEY),
    row("KV/Put", "kv/put", f"{NEW}, lease: {KEY_LEASE}", WRITE_KEY, WRITE_LEASED, case="with a lease"),
    row("KV/Put", "kv/put", NEW, WRITE_KEY),
    row("Lease/LeaseGrant", "lease/grant", "TTL: 600", LEASES),
    row("Lease/LeaseKeepAlive", "lease/keepalive", LEASE, WRITE_LEASED),
    row("Lease/LeaseLeases", "lease/leases", "", LEASES),
    row("Lease/LeaseTimeToLive", "lease/timetolive", LEASE, LEASES),
    row("Lease/LeaseTimeToLive", "lease/timetolive", f"{LEASE}, keys: true", LEASES, READ_LEASED, case="with `keys`"),
    row("Lease/LeaseRevoke", "lease/revoke", LEASE, WRITE_LEASED),
    row("Election/Leader", "election/leader", NAME, READ_LOCK, reads=True),
    row("Election/Observe", "election/observe", NAME, READ_LOCK, reads=True),
    row("Lock/Lock", "lock/lock", f"{NAME}, lease: {LOCK_LEASE}", READ_LOCK, WRITE_LOCK),
    row("Election/Campaign", "election/campaign", f"{NAME}, lease: {LOCK_LEASE}", READ_LOCK, WRITE_LOCK),
    row("Election/Proclaim", "election/proclaim", f"{LEADER}, value: @new", READ_HOLDER, WRITE_HOLDER),
    row("Election/Resign", "election/resign", LEADER, READ_HOLDER, WRITE_HOLDER),
    row("Lock/Unlock", "lock/unlock", f"key: @{HOLDER}", WRITE_HOLDER),
    row("Maintenance/Snapshot", "maintenance/snapshot", "", COPY, lines=1000, reads=True),
    row("KV/Put", "kv/put", f"value: {COPIES}", LEASES, case="a migration's list of copies"),
    row("KV/DeleteRange", "kv/deleterange", f"{ONE}, prev_kv: true", READ_KEY, WRITE_KEY, case="with `prev_kv`"),
    row("KV/DeleteRange", "kv/deleterange", RANGE, WRITE_RANGE),
    row("KV/Compact", "kv/compaction", "revision: 2", ADMIN),
    Row(METRICS, [MONITOR], send_metrics),
    row("Maintenance/Status", "maintenance/status", "", VISIBLE),
    row("Maintenance/Alarm", "maintenance/alarm", "", VISIBLE),
    row("Maintenance/Alarm", "maintenance/alarm", "action: DEACTIVATE", ADMIN_OR_OPERATE, case="a change"),
    grpc_row("Maintenance/Hash", b"", COPY),
    row("Maintenance/HashKV", "maintenance/hash", "", COPY),
    row("Maintenance/Defragment", "maintenance/defragment", "", ADMIN_OR_OPERATE),
    Row("Maintenance/MoveLeader", [ADMIN_OR_OPERATE], send_move_leader),
    row("Maintenance/Downgrade", "maintenance/downgrade", "version: v3.4", ADMIN_OR_OPERATE, error="version"),
    row("Cluster/MemberList", "cluster/member/list", "", USER),
    row("Cluster/MemberUpdate", "cluster/member/update", f"ID: 9, {PEER}", OPERATE, error="already exists"),
    row("Cluster/MemberPromote", "cluster/member/promote", "ID: 9", OPERATE, error="member not found"),
    row("Cluster/MemberRemove", "cluster/member/remove", "ID: 9", OPERATE, error="member not found"),
    row("Cluster/MemberAdd", "cluster/member/add", f"{PEER}, isLearner: true", OPERATE, error="already exists"),
    row("Auth/Authenticate", "auth/authenticate", "name: clerk, password: correct-horse"),
    row("Auth/AuthStatus", "auth/status", "", ADMIN),
    row("Auth/UserList", "auth/user/list", "", ADMIN),
    row("Auth/UserGet", "auth/user/get", "name: clerk", ADMIN, case=f"another user {OWNED}"),
    row("Auth/UserAdd", "auth/user/add", "name: new, options: {no_password: true}", ADMIN),
    row("Auth/UserChangePassword", "auth/user/changepw", "name: clerk, password: battery-staple", ADMIN),
    row("Auth/UserGrantRole", "auth/user/grant", "user: clerk, role: porters", ADMIN),
    row("Auth/UserRevokeRole", "auth/user/revoke", "name: clerk, role: clerks", ADMIN),
    row("Auth/UserDelete", "auth/user/delete", "name: clerk", ADMIN),
    row("Auth/RoleList", "auth/role/list", "", ADMIN),
    row("Auth/RoleGet", "auth/role/get", "role: clerks", ADMIN, case=f"a role {OWNED} that the user does not have"),
    row("Auth/RoleAdd", "auth/role/add", "name: new", ADMIN),
    row("Auth/RoleGrantPermission", "auth/role/grant", GRANT, ADMIN),
    row("Auth/RoleRevokePermission", "auth/role/revoke", f"role: clerks, {ONE}", ADMIN),
    row("Auth/RoleDelete", "auth/role/delete", "role: clerks", ADMIN),
    row("Auth/AuthEnable", "auth/enable", "", ADMIN, case="while it changes nothing"),
    row("Auth/AuthDisable", "auth/disable", "", ROOT),
]


def stock(shop: Shop) -> None:
    shop.stock_leases()
    shop.admin("PATCH", "/v1/users/clerk", {"password": "correct-horse"})


INTRODUCTION = """The keyspace is the one that the API serves. A denial is `permission denied`, or `user name is empty`
without a login. The probes and `/version` need no login. `AuthEnable` needs `root` to take back the grants of
`AuthDisable`."""

API = Api("etcd", INTRODUCTION, ROWS, calls, stock, etcd_keyspace="default")
