"""Lists whose pages follow each other by `next` and `after`."""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Any

from .._receipt import Receipt
from .._request import Answer, Request
lazy from .client import AsyncClient


async def listed[T](
    client: AsyncClient,
    path: str,
    field: str,
    parse: Callable[[Mapping[str, Any], Receipt], T],
    limit: int | None = None,
) -> AsyncIterator[T]:
    """Iterates over the items in this field of each page."""

    def page(answer: Answer) -> tuple[Sequence[T], str | None]:
        said, receipt = answer.json, answer.receipt
        return [parse(found, receipt) for found in said[field]], said["next"]

    after: str | None = None
    while True:
        items, after = await client.call(Request("GET", path, page, params={"after": after, "limit": limit}))
        for found in items:
            yield found
        if after is None:
            return
