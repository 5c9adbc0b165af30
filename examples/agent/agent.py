"""A support agent as a durable function. Each call of the model or a tool is a step. A person approves refunds."""

from collections.abc import Callable
from functools import partial
from typing import Any

from quorate import Keyspace, Run, Transaction, WaitTimeout

type Message = dict[str, Any]
type Model = Callable[[list[Message]], Message]
"""Takes the conversation. Returns a call of a tool, as in `{"tool": "refund", "amount": 7}`, or `{"answer": "…"}`."""

TURNS_MAX = 20


class Agent:
    """The function and the books of an agent. All their names start with the agent's name."""

    def __init__(self, keyspace: Keyspace, name: str, model: Model, approval_timeout_s: float = 7 * 86_400) -> None:
        self.keyspace, self.name, self.model, self._approval_timeout_s = keyspace, name, model, approval_timeout_s
        self.function = keyspace.function(f"{name}.ticket")(self.resolve)

    def resolve(self, run: Run, complaint: str) -> str:
        """Calls tools until the model has an answer. A replay rebuilds the conversation from the recorded steps."""
        messages: list[Message] = [{"complaint": complaint}]
        tools = {"look_up": self.look_up, "refund": self.refund}
        for turn in range(TURNS_MAX):
            reply = self.think(run, turn, messages)
            if "answer" in reply:
                return str(reply["answer"])
            messages += [reply, {"result": tools[reply["tool"]](run, turn, reply)}]
        raise RuntimeError(f"the model has no answer after {TURNS_MAX} turns")

    def think(self, run: Run, turn: int, messages: list[Message]) -> Message:
        """A model never answers twice in the same way, so its reply is recorded."""
        reply: Message = run.step(f"model {turn}", lambda _: self.model(messages), backoff_s=0.1)
        return reply

    def look_up(self, run: Run, turn: int, call: Message) -> int:
        """Returns the price of a product."""
        key = f"{self.name}/price/{call['product']}"
        return int(run.step(f"look up {turn}", lambda _: self.keyspace.get(key).text))

    def refund(self, run: Run, turn: int, call: Message) -> str:
        """Asks a person, and pays if the person agrees. The wait holds no thread."""
        request, signal = f"{self.name}/inbox/{run.id}/{turn}", f"approval {turn}"
        run.transaction(
            f"ask {turn}", lambda tx: tx.put(request, str(call["amount"])), undo=lambda tx: tx.delete(request)
        )
        run.progress({"awaits": signal, "amount": call["amount"]})
        try:
            outcome = "paid" if run.wait(signal, timeout_s=self._approval_timeout_s) is True else "refused"
        except WaitTimeout:
            outcome = "unanswered"
        run.transaction(f"settle {turn}", partial(self.settle, run.id, request, call["amount"] * (outcome == "paid")))
        return outcome

    def settle(self, ticket: str, request: str, amount: int, tx: Transaction) -> None:
        """Removes the request from the inbox, and pays."""
        tx.delete(request)
        tx.increment(f"{self.name}/paid/{ticket}", amount)

    def decide(self, request: str, approves: bool) -> None:
        """Sends a person's decision on a request of the inbox. Only the first decision counts."""
        ticket, turn = request.rsplit("/", 1)
        self.function.signal(ticket, f"approval {turn}", approves)
