"""The benchmark's functions with DBOS. Arguments: the database's URL, the most callers, and `direct` or `queue`."""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor

from dbos import DBOS, SetWorkflowID, SQLAlchemyDatasource
from sqlalchemy import text

from callers import serve

URL, CALLERS, IS_QUEUED = sys.argv[1], int(sys.argv[2]), sys.argv[3] == "queue"
STEPS = 3
# The default is a second, which would be most of a run's time.
POLL_S = 0.01
INCREMENT = text("INSERT INTO counters VALUES (:id, 1) ON CONFLICT (id) DO UPDATE SET value = counters.value + 1")

DBOS(
    config={
        "name": "runs",
        "system_database_url": URL,
        "sys_db_pool_size": CALLERS,
        "log_level": "ERROR",
        "enable_otlp": False,
    }
)
data = SQLAlchemyDatasource.create(URL, {"pool_size": CALLERS})


@DBOS.step()
def add(number: int) -> int:
    return number + 1


# The default, SERIALIZABLE, would repeat transactions whose rows only share a page of an index.
@data.transaction(isolation_level="READ COMMITTED")
def write(run_id: str, number: int) -> int:
    data.sql_session().execute(INCREMENT, {"id": run_id})
    return number + 1


@DBOS.workflow()
def one(number: int) -> int:
    return add(number)


@DBOS.workflow()
def three(number: int) -> int:
    for _ in range(STEPS):
        number = add(number)
    return number


@DBOS.workflow()
def writes(number: int) -> int:
    for _ in range(STEPS):
        number = write(DBOS.workflow_id, number)
    return number


@DBOS.workflow()
def parent(children: int) -> int:
    start = queue.enqueue if IS_QUEUED else DBOS.start_workflow
    started = [start(one, number) for number in range(children)]
    return sum(child.get_result(polling_interval_sec=POLL_S) for child in started)


def call(name: str, run_id: str, number: int) -> int:
    if name == "counter":
        with data.engine.connect() as connection:
            return connection.execute(text("SELECT value FROM counters WHERE id = :id"), {"id": run_id}).scalar_one()
    function = {"one": one, "three": three, "writes": writes, "parent": parent}[name]
    with SetWorkflowID(run_id):
        if not IS_QUEUED:
            return function(number)
        started = queue.enqueue(function, number)
    DBOS.wake_queue(queue.name)
    return started.get_result(polling_interval_sec=POLL_S)


with data.engine.begin() as setup:
    setup.execute(text("CREATE TABLE counters (id text PRIMARY KEY, value integer NOT NULL)"))
DBOS.launch()
queue = DBOS.register_queue("runs", polling_interval_sec=POLL_S if IS_QUEUED else 3600)
with ThreadPoolExecutor(CALLERS) as threads:
    asyncio.run(serve(lambda *words: asyncio.wrap_future(threads.submit(call, *words))))
DBOS.destroy()
