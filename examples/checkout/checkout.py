"""A shop's checkout as a durable function: reserve an item, charge for it, wait for the address, and ship."""

import httpx
from quorate import Keyspace, Reject, Run, Step, Transaction

BACKOFF_S = 0.1


class Checkout:
    """The function and the books of a shop. All their names start with the shop's name."""

    def __init__(self, keyspace: Keyspace, name: str, bank_url: str, address_timeout_s: float = 86_400) -> None:
        self.keyspace, self.name, self._address_timeout_s = keyspace, name, address_timeout_s
        self.function = keyspace.function(f"{name}.order")(self.fulfil)
        self._bank = httpx.Client(base_url=bank_url, timeout=10, trust_env=False)

    def place(self, order: str, item: str, customer: str) -> None:
        """Stores an order and starts its run: both or neither. A repetition changes nothing."""

        def place(tx: Transaction) -> None:
            tx.put(f"{self.name}/order/{order}", item)
            tx.start(self.function, order, item, key=customer)

        self.keyspace.transaction(place)

    def fulfil(self, run: Run, item: str) -> str:
        """Returns the parcel's address. After an error or a cancellation, the undo steps run in reverse order."""
        stock = f"{self.name}/stock/{item}"

        def reserve(tx: Transaction) -> None:
            if not int(tx.get(stock).text):
                raise Reject(f"{item} is sold out")
            tx.increment(stock, -1)

        run.transaction("reserve", reserve, undo=lambda tx: tx.increment(stock, 1))
        self.charge(run)
        address: str = run.wait("address", timeout_s=self._address_timeout_s)
        run.transaction("ship", lambda tx: tx.increment(f"{self.name}/parcels/{run.id}"))
        return address

    def charge(self, run: Run) -> None:
        """Charges the card. A failed attempt may have reached the bank too, so the refund is declared before it."""
        run.step("open payment", lambda _: None, undo=lambda step: self.call_bank(step, f"/refund/{run.id}"))
        run.step("charge", lambda step: self.call_bank(step, f"/charge/{run.id}"), backoff_s=BACKOFF_S)

    def call_bank(self, step: Step, path: str) -> None:
        """Each attempt has the same idempotency key, so the bank acts once."""
        response = self._bank.post(path, headers={"Idempotency-Key": step.idempotency_key})
        if response.status_code == httpx.codes.PAYMENT_REQUIRED:
            raise Reject("the card is declined")
        response.raise_for_status()
