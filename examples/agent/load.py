"""An agent resolves complaints, and a person approves, refuses or overlooks its refunds. Workers are killed.

Invariant: each ticket gets an answer. A refund is paid once, only after its approval, and with the amount that the
person saw. Ends only processes that it started.
"""

import contextlib
import pathlib
import random
import sys
import time
from collections import Counter

from quorate import Client, Run

from agent import Agent, Message

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))

import fire

PATIENCE_S = 45.0
LEASE_S = 1.5
APPROVAL_TIMEOUT_S = 4.0
WORKERS, HANDLERS = 2, 8
PRICE = 10_000
THINKING_S = 0.03
DECISIONS = (True, False, True, None)
"""The person's decisions on each customer's tickets, in turn. The person overlooks every fourth."""


def model(messages: list[Message]) -> Message:
    """Stands in for a language model: it is slow, sometimes fails, and proposes another amount each time."""
    time.sleep(THINKING_S)
    if random.random() < 0.03:
        raise ConnectionError("the model is overloaded")
    match messages[-1]:
        case {"complaint": product}:
            return {"tool": "look_up", "product": product}
        case {"result": int(price)}:
            return {"tool": "refund", "amount": random.randint(1, price)}
        case last:
            return {"answer": last["result"]}


class AgentWithoutSteps(Agent):
    """An agent that asks the model again in each replay."""

    def think(self, run: Run, turn: int, messages: list[Message]) -> Message:
        """Records nothing."""
        while True:
            with contextlib.suppress(ConnectionError):
                return self.model(messages)


def work(nodes: list[str], name: str, broken: bool) -> None:
    """The program of a worker's process. Failed attempts are expected, so it does not log them."""
    with Client(nodes, deadline_s=PATIENCE_S) as client:
        agent = (AgentWithoutSteps if broken else Agent)(client.keyspace(), name, model, APPROVAL_TIMEOUT_S)
        agent.function.worker(lease_s=LEASE_S, on_error=lambda *_: None).run(concurrency=HANDLERS)


def decision(ticket: str) -> bool | None:
    return DECISIONS[int(ticket.split("-")[1]) % len(DECISIONS)]


def review(agent: Agent, seen: dict[str, int]) -> None:
    """The person reads the inbox, and decides. `seen` keeps the amount of each ticket's request."""
    for request, amount in fire.stored(agent.keyspace, f"{agent.name}/inbox/").items():
        seen.setdefault(ticket := request.split("/")[0], int(amount))
        if (approves := decision(ticket)) is not None:
            agent.decide(request, approves)


def findings(agent: Agent, answers: dict[str, str], opened: list[str], seen: dict[str, int]) -> list[str]:
    """Returns the violations of the invariant. An approval that comes after the timeout pays nothing."""
    paid, inbox = (fire.stored(agent.keyspace, f"{agent.name}/{kind}/") for kind in ("paid", "inbox"))
    wrong = [f"ticket {ticket} has no answer" for ticket in opened if ticket not in answers]
    wrong += [f"the request {request} is still in the inbox" for request in inbox]
    for ticket, answer in answers.items():
        if answer not in ("unanswered", {True: "paid", False: "refused", None: None}[decision(ticket)]):
            wrong.append(f"ticket {ticket} is {answer}, but the decision was {decision(ticket)}")
        if (amount := int(paid.get(ticket, 0))) != (seen.get(ticket) if answer == "paid" else 0):
            wrong.append(f"ticket {ticket} is {answer} with {amount}, and the person saw {seen.get(ticket)}")
    return wrong


def main() -> int:
    """Opens tickets for a while, waits for the last answer, then compares."""
    given = fire.options(__doc__, "--without-steps", "the model is called outside steps: a replay changes the amount")
    dice, name, numbers = random.Random(given.seed), f"agent-{given.seed:08x}", [0] * given.clients
    print(f"seed {given.seed}")
    with (
        fire.nodes(given) as nodes,
        Client(nodes, deadline_s=PATIENCE_S) as client,
        contextlib.closing(fire.Workers(work, nodes, name, given.broken)) as workers,
    ):
        agent, seen = Agent(client.keyspace(), name, model), dict[str, int]()
        agent.keyspace.put(f"{name}/price/kettle", str(PRICE))
        for _ in range(WORKERS):
            workers.start()

        def complain(customer: int) -> None:
            """Opens the customer's next ticket, or the same ticket again if the last call failed."""
            agent.function.start(f"{customer}-{numbers[customer]}", "kettle", key=str(customer))
            numbers[customer] += 1
            time.sleep(0.3)
            if customer == 0:
                review(agent, seen)

        fire.at_once(given.clients + 1, given.seconds, lambda n: complain(n - 1) if n else workers.crash_one(dice))
        # One more call settles a ticket whose outcome is unknown.
        for customer in range(given.clients):
            complain(customer)
        opened = [f"{customer}-{number}" for customer, count in enumerate(numbers) for number in range(count)]
        states = fire.ended_runs(agent.function, opened, PATIENCE_S, lambda: review(agent, seen))
        answers = {ticket: agent.function.result(ticket) for ticket, state in states.items() if state == "completed"}
        ends = Counter(answers.values())
        assert ends["paid"], "no refund was paid"
        said = (
            f"{len(opened)} tickets, refunds paid: {ends['paid']}, refused: {ends['refused']}, "
            f"unanswered: {ends['unanswered']}, workers killed: {workers.kills}"
        )
        return fire.verdict(said, findings(agent, answers, opened, seen))


if __name__ == "__main__":
    sys.exit(main())
