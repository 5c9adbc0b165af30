"""Keys from tuples. All of Quorate's clients give the same bytes."""

from __future__ import annotations

import re

from ._bytes import Bytes, to_bytes, to_text
from ._errors import whole, wrong_type

_ESCAPED = re.compile(rb"[\x00-$]|([{-\x7f])")
_COMPLEMENT = str.maketrans("0123456789", "9876543210")


def tuple_key(*parts: Bytes | int) -> str:
    """Returns a key that sorts by its parts: `tuple_key("order", "ann", 17)` is `order#ann#!b17#`.

    The key of a shorter tuple is a prefix of exactly the keys that continue it, whatever text the parts have.
    """
    return "".join(f"{_part(part)}#" for part in parts)


def _part(part: object) -> str:
    if isinstance(part, str | bytes):
        return to_text(_ESCAPED.sub(lambda found: (b"~%02X" if found[1] else b"$%02X") % found[0][0], to_bytes(part)))
    if not isinstance(part, int):
        raise wrong_type(part, "str, bytes or int as a part of a key", "convert it, for example with str()")
    digits = str(abs(whole("a part of a key", part)))
    if part >= 0:
        return f"!{chr(ord('a') + len(digits) - 1)}{digits}"
    return f"!{chr(ord('Z') - len(digits) + 1)}{digits.translate(_COMPLEMENT)}"
