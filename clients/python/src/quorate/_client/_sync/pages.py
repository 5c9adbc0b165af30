"""Lists whose pages follow each other by `next` and `after`."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from quorate._models.receipt import Receipt
from quorate._models.request import Answer, Request
from quorate._transport._sync.transport import Transport


def listed[T](
    client: Transport,
    path: str,
    field: str,
    parse: Callable[[Mapping[str, Any], Receipt], T],
    limit: int | None = None,
    filters: Mapping[str, str | None] | None = None,
) -> Iterator[T]:
    """Iterates over the items in this field of each page."""

    def page(answer: Answer) -> tuple[Sequence[T], str | None]:
        said, receipt = answer.json, answer.receipt
        return [parse(found, receipt) for found in said[field]], said["next"]

    after: str | None = None
    while True:
        params = {**(filters or {}), "after": after, "limit": limit}
        items, after = client.call(Request("GET", path, page, params))
        for found in items:
            yield found
        if after is None:
            return
