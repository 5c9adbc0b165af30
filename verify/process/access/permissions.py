"""The permissions in the rows of the matrix: the grants that give each permission, and similar grants that do not."""

import itertools
from dataclasses import dataclass

# A grant's fields in the HTTP API.
Grant = tuple[tuple[str, str], ...]
# The grants of one role.
Role = tuple[Grant, ...]

# Its name begins with that of `default`.
NEIGHBOUR_KEYSPACE = "default-2"
CLUSTER_ACTIONS = ("monitor", "audit", "operate", "backup")
ACTIONS_OF_KIND: dict[str, tuple[str, ...]] = {
    "keys": ("read", "write"),
    "streams": ("read", "write", "manage"),
    "groups": ("read", "write", "manage"),
    "transactions": ("read", "write"),
    "channels": ("read", "write"),
}
# The actions of Kafka's ACLs, each with the other actions that include it. `all` includes every action.
INCLUDING = {
    "streams": {
        "describe": "read write manage delete alter",
        "describe-configs": "read write manage alter-configs",
        **dict.fromkeys(("create", "delete", "alter", "alter-configs"), "manage"),
    },
    "groups": {"describe": "read manage delete", "delete": "manage"},
    "transactions": {"describe": "read write"},
}
ACTIONS_OF_KIND |= {kind: (*ACTIONS_OF_KIND[kind], *actions) for kind, actions in INCLUDING.items()}
# Stands for the role `root`, which has no grants.
ROOT_ROLE: Role = ((("role", "root"),),)


@dataclass(frozen=True)
class Permission:
    words: str
    # Each role gives the permission. An empty role means that every user has the permission.
    sufficient: tuple[Role, ...]
    insufficient: tuple[Role, ...]


def grant(action: str, keyspace: str = "", kind: str = "", **names: str) -> Grant:
    fields = {"action": action, "keyspace": "" if kind == "channels" else keyspace, "kind": kind, **names}
    return tuple((field, value) for field, value in fields.items() if value)


def elsewhere(*but: str) -> Role:
    """All rights in the neighbouring keyspace, and the cluster's actions except for `but`."""
    return grant("admin", NEIGHBOUR_KEYSPACE), *(grant(action) for action in CLUSTER_ACTIONS if action not in but)


def all_names(keyspace: str, *but: tuple[str, str]) -> Role:
    """Each action on all names of each kind, except for the pairs of action and kind in `but`."""
    pairs = [(action, kind) for kind, actions in ACTIONS_OF_KIND.items() for action in actions]
    return tuple(grant(action, keyspace, kind) for action, kind in pairs if (action, kind) not in but)


def either(words: list[str]) -> str:
    return " or ".join(filter(None, [", ".join(words[:-1]), words[-1]]))


def on(actions: str, kind: str, name: str, noun: str, keyspace: str = "default") -> Permission:
    """One of the actions on a name, or on a prefix if the name ends with `*`."""
    chosen, stem = actions.split(), name.removesuffix("*")
    words = "any action" if set(chosen) == set(ACTIONS_OF_KIND[kind]) else either([f"`{it}`" for it in chosen])
    if kind in INCLUDING:
        wider = [other for action in chosen for other in INCLUDING[kind].get(action, "").split()]
        chosen = list(dict.fromkeys([*chosen, *wider, "all"]))
    names = {"name" if name == stem else "prefix": stem}
    # Longer names, a shorter name, and a neighbouring prefix. A range of keys covers only the start of a prefix.
    near = [{"prefix": stem + "/"}, {"name": stem[:-1] or "x"}, {"prefix": stem[:-1] + "~"}]
    if kind == "keys" and name != stem:
        near.append({"start": stem or "\0", "end": stem + "b"})
    neighbours = tuple(grant(action, keyspace, kind, **other) for action in chosen for other in near)
    return Permission(
        f"{words} on {noun}",
        tuple((grant(action, keyspace, kind, **names),) for action in chosen),
        (neighbours + all_names(keyspace, *((action, kind) for action in chosen)), elsewhere()),
    )


def on_any(action: str, kind: str, name: str, noun: str) -> Permission:
    """The action on any name of a kind. The samples do not use `name`."""
    role = (grant(action, "default", kind, name=name),)
    return Permission(f"`{action}` on {noun}", (role,), (all_names("default", (action, kind)), elsewhere()))


def of_cluster(action: str) -> Permission:
    return Permission(f"`{action}`", ((grant(action),),), ((grant("admin", "*"), *elsewhere(action)),))


def copy_of(keyspace: str) -> Permission:
    roles = (grant("read", keyspace),), (grant("backup"),), (grant("admin", keyspace),)
    insufficient = (all_names(keyspace, ("read", kind)) for kind in ("keys", "streams"))
    return Permission("`read` on the whole keyspace, or `backup`", roles, (*insufficient, elsewhere("backup")))


KEY, OTHER_KEY, PREFIX, LEASED_KEY, LOCK = "shop/a", "shop/b", "shop/", "shop/leased", "shop/lock"
STREAM, GROUP, TRANSACTION, CHANNEL = "shop.orders", "shop.billing", "shop.till", "shop.news"

READ_KEY, WRITE_KEY = (on(action, "keys", KEY, "the key") for action in ("read", "write"))
READ_RANGE, WRITE_RANGE = (on(action, "keys", PREFIX + "*", "the whole range") for action in ("read", "write"))
READ_LOCK, WRITE_LOCK = (on(action, "keys", LOCK + "/*", "the prefix `NAME/`") for action in ("read", "write"))
READ_LEASED, WRITE_LEASED = (on(action, "keys", LEASED_KEY, "the lease's keys") for action in ("read", "write"))
LEASES = on_any("write", "keys", "shop/unused", "any key")
READ_STREAM, WRITE_STREAM, CREATE_STREAM, DELETE_STREAM, ALTER_STREAM, CONFIGURE_STREAM, SEE_STREAM = (
    on(actions, "streams", STREAM, "the stream")
    for actions in ("read", "write", "create", "delete", "alter", "alter-configs", " ".join(ACTIONS_OF_KIND["streams"]))
)
READ_GROUP, MANAGE_GROUP, DELETE_GROUP, SEE_GROUP = (
    on(actions, "groups", GROUP, "the group")
    for actions in ("read", "manage", "delete", " ".join(ACTIONS_OF_KIND["groups"]))
)

USER = Permission("a login", ((),), ())
VISIBLE = Permission(
    "any grant in the keyspace, `monitor`, `operate` or `backup`",
    (*READ_KEY.sufficient, (grant("monitor"),), (grant("operate"),), (grant("backup"),)),
    (elsewhere("monitor", "operate", "backup"),),
)
COPY = copy_of("default")
MONITOR, AUDIT, OPERATE = map(of_cluster, ("monitor", "audit", "operate"))
BACKUP = of_cluster("backup")
MONITOR_OR_OPERATE = Permission(
    "`monitor` or `operate`",
    MONITOR.sufficient + OPERATE.sufficient,
    ((grant("admin", "*"), *elsewhere("monitor", "operate")),),
)
BACKUP_OR_MONITOR = Permission(
    "`backup` or `monitor`",
    BACKUP.sufficient + MONITOR.sufficient,
    ((grant("admin", "*"), *elsewhere("backup", "monitor")),),
)
ADMIN = Permission("`admin`", ((grant("admin", "default"),),), (all_names("default"), elsewhere()))
ADMIN_OR_OPERATE = Permission(
    "`admin` or `operate`", ADMIN.sufficient + OPERATE.sufficient, (all_names("default"), elsewhere("operate"))
)
ROOT = Permission("the role `root`", (ROOT_ROLE,), ((grant("admin", "*"), *all_names("*"), *elsewhere()),))

# A durable function. Its queue's stream and group have the same name.
FUNCTION, QUEUE = "shop.order", "_runs.shop.order"
READ_RUNS, START_RUNS = (on(action, "streams", QUEUE, "the stream `_runs.FUNCTION`") for action in ("read", "write"))
READ_RUN_GROUP, WRITE_RUN_GROUP, MEND_RUNS = (
    on(action, "groups", QUEUE, "the group `_runs.FUNCTION`") for action in ("read", "write", "manage")
)
WORK_ON_RUNS = READ_RUNS, READ_RUN_GROUP, WRITE_RUN_GROUP
START_OR_WORK = Permission(
    "the permissions of `start` or of `work`",
    (START_RUNS.sufficient[0], tuple(need.sufficient[0][0] for need in WORK_ON_RUNS)),
    (all_names("default", *itertools.product(("write", "all"), ("streams", "groups"))), elsewhere()),
)
