"""Client of Quorate, the replicated data store that states every guarantee it gives.

`Client` is synchronous, and `AsyncClient` is for asyncio. Both have the same methods. Every response carries its
`Receipt`, and every error says whether the operation was applied.

The package has layers, and each imports only those below it: `_client`, `_workers`, `_transport`, `txn` and `ops`,
`_runtime`, `_models`.
"""

import logging

from . import ops, txn
from ._client._async.access import AsyncAccess
from ._client._async.cached import AsyncCached
from ._client._async.client import AsyncClient, AsyncKeyspace
from ._client._async.election import AsyncElection, AsyncLeadership
from ._client._async.function_worker import AsyncFunctionWorker
from ._client._async.functions import AsyncFunction
from ._client._async.groups import AsyncConsumer, AsyncGroup
from ._client._async.jobs import AsyncJob
from ._client._async.leases import AsyncLease, AsyncLock
from ._client._async.mirror import AsyncMirror
from ._client._async.nodes import AsyncClusterNodes
from ._client._async.placer import AsyncPlacer
from ._client._async.provisional import AsyncDifferences, AsyncProvisionalWrites, AsyncReservation
from ._client._async.runs import AsyncRun, AsyncStep
from ._client._async.streams import AsyncStream
from ._client._async.transaction import AsyncTransaction
from ._client._async.watch import AsyncOutcomeWatch, AsyncWatch
from ._client._async.worker import AsyncWorker
from ._client._sync.access import Access
from ._client._sync.cached import Cached
from ._client._sync.client import Client, Keyspace
from ._client._sync.election import Election, Leadership
from ._client._sync.function_worker import FunctionWorker
from ._client._sync.functions import Function
from ._client._sync.groups import Consumer, Group
from ._client._sync.jobs import Job
from ._client._sync.leases import Lease, Lock
from ._client._sync.mirror import Mirror
from ._client._sync.nodes import ClusterNodes
from ._client._sync.placer import Placer
from ._client._sync.provisional import Differences, ProvisionalWrites, Reservation
from ._client._sync.runs import Run, Step
from ._client._sync.streams import Stream
from ._client._sync.transaction import Transaction
from ._client._sync.watch import OutcomeWatch, Watch
from ._client._sync.worker import Worker
from ._models.access import (
    AccessChange,
    AccessCheck,
    AccessEnabled,
    AccessStatus,
    AuditPage,
    CreatedToken,
    Grant,
    Identity,
    Role,
    Token,
    User,
    UserLimits,
)
from ._models.delayed import DelayedChanged, DelayedRecord, Schedule, ScheduleStored
from ._models.errors import (
    Applied,
    CompactedError,
    ConflictError,
    CorruptError,
    DeadlineExceededError,
    FencedError,
    IdempotencyKeyReusedError,
    InvalidArgumentError,
    LeaseLostError,
    NoQuorumError,
    NotFoundError,
    NotLeaderError,
    OverloadedError,
    PermissionDeniedError,
    ProtectedError,
    QuorateError,
    QuotaExceededError,
    TooStaleError,
    UnauthenticatedError,
    UnavailableError,
)
from ._models.flow import Flow, FlowSettings, JobKey, JobKeyPage, JobRate, KeyCancelled, KeyLimits, QueueFlow
from ._models.jobs import JobChanged, JobPage, JobQueue, JobQueues, LettersReturned, ListedJob
from ._models.nodes import LostReservation, NodeChange, NodeInfo, NodeList
from ._models.placer import PlacedShard, PlacerStatus, ShardMove
from ._models.provisional import (
    Absent,
    Difference,
    DifferencePage,
    Drawn,
    Found,
    LoggedWrite,
    Outcome,
    Provisional,
    ProvisionalError,
    Reserved,
)
from ._models.receipt import Acks, Receipt, StreamPosition
from ._models.results import (
    Aged,
    Change,
    Concurrent,
    Deleted,
    Done,
    Entry,
    Event,
    Item,
    KeyspaceInfo,
    Leader,
    Page,
    Result,
    Transacted,
    Version,
    Written,
)
from ._models.runs import (
    Cancelled,
    Child,
    FunctionInfo,
    NewRun,
    Reject,
    RunCancelled,
    RunChanged,
    RunDetails,
    RunError,
    RunFailed,
    RunName,
    RunStatus,
    RunStep,
    StepFailed,
    WaitTimeout,
)
from ._models.streams import (
    Appended,
    DelayedCounts,
    Delivery,
    GroupInfo,
    NewRecord,
    PartitionInfo,
    Progress,
    Record,
    RecordPage,
    StreamInfo,
    Trimmed,
    UnavailablePartition,
)
from ._models.together import Follow, Followed
from ._models.tuples import tuple_key, tuple_parts
from ._transport.breaker import BreakerPolicy
from ._transport.credentials import Credentials
from ._transport.policy import BulkheadPolicy, RetryPolicy
from ._transport.session import Session

__all__ = [
    "Absent",
    "Access",
    "AccessChange",
    "AccessCheck",
    "AccessEnabled",
    "AccessStatus",
    "Acks",
    "Aged",
    "Appended",
    "Applied",
    "AsyncAccess",
    "AsyncCached",
    "AsyncClient",
    "AsyncClusterNodes",
    "AsyncConsumer",
    "AsyncDifferences",
    "AsyncElection",
    "AsyncFunction",
    "AsyncFunctionWorker",
    "AsyncGroup",
    "AsyncJob",
    "AsyncKeyspace",
    "AsyncLeadership",
    "AsyncLease",
    "AsyncLock",
    "AsyncMirror",
    "AsyncOutcomeWatch",
    "AsyncPlacer",
    "AsyncProvisionalWrites",
    "AsyncReservation",
    "AsyncRun",
    "AsyncStep",
    "AsyncStream",
    "AsyncTransaction",
    "AsyncWatch",
    "AsyncWorker",
    "AuditPage",
    "BreakerPolicy",
    "BulkheadPolicy",
    "Cached",
    "Cancelled",
    "Change",
    "Child",
    "Client",
    "ClusterNodes",
    "CompactedError",
    "Concurrent",
    "ConflictError",
    "Consumer",
    "CorruptError",
    "CreatedToken",
    "Credentials",
    "DeadlineExceededError",
    "DelayedChanged",
    "DelayedCounts",
    "DelayedRecord",
    "Deleted",
    "Delivery",
    "Difference",
    "DifferencePage",
    "Differences",
    "Done",
    "Drawn",
    "Election",
    "Entry",
    "Event",
    "FencedError",
    "Flow",
    "FlowSettings",
    "Follow",
    "Followed",
    "Found",
    "Function",
    "FunctionInfo",
    "FunctionWorker",
    "Grant",
    "Group",
    "GroupInfo",
    "IdempotencyKeyReusedError",
    "Identity",
    "InvalidArgumentError",
    "Item",
    "Job",
    "JobChanged",
    "JobKey",
    "JobKeyPage",
    "JobPage",
    "JobQueue",
    "JobQueues",
    "JobRate",
    "KeyCancelled",
    "KeyLimits",
    "Keyspace",
    "KeyspaceInfo",
    "Leader",
    "Leadership",
    "Lease",
    "LeaseLostError",
    "LettersReturned",
    "ListedJob",
    "Lock",
    "LoggedWrite",
    "LostReservation",
    "Mirror",
    "NewRecord",
    "NewRun",
    "NoQuorumError",
    "NodeChange",
    "NodeInfo",
    "NodeList",
    "NotFoundError",
    "NotLeaderError",
    "Outcome",
    "OutcomeWatch",
    "OverloadedError",
    "Page",
    "PartitionInfo",
    "PermissionDeniedError",
    "PlacedShard",
    "Placer",
    "PlacerStatus",
    "Progress",
    "ProtectedError",
    "Provisional",
    "ProvisionalError",
    "ProvisionalWrites",
    "QueueFlow",
    "QuorateError",
    "QuotaExceededError",
    "Receipt",
    "Record",
    "RecordPage",
    "Reject",
    "Reservation",
    "Reserved",
    "Result",
    "RetryPolicy",
    "Role",
    "Run",
    "RunCancelled",
    "RunChanged",
    "RunDetails",
    "RunError",
    "RunFailed",
    "RunName",
    "RunStatus",
    "RunStep",
    "Schedule",
    "ScheduleStored",
    "Session",
    "ShardMove",
    "Step",
    "StepFailed",
    "Stream",
    "StreamInfo",
    "StreamPosition",
    "Token",
    "TooStaleError",
    "Transacted",
    "Transaction",
    "Trimmed",
    "UnauthenticatedError",
    "UnavailableError",
    "UnavailablePartition",
    "User",
    "UserLimits",
    "Version",
    "WaitTimeout",
    "Watch",
    "Worker",
    "Written",
    "ops",
    "tuple_key",
    "tuple_parts",
    "txn",
]

logging.getLogger("quorate").addHandler(logging.NullHandler())
