"""Writes measurements into pages of the documentation."""

from pathlib import Path


def replace_block(page, name, lines):
    """Replaces the text between `<!-- name -->` and `<!-- /name -->` in a page."""
    before, begin, rest = Path(page).read_text(encoding="utf-8").partition(f"<!-- {name} -->\n")
    _, end, after = rest.partition(f"<!-- /{name} -->")
    assert end, f"{page} has no block <!-- {name} -->"
    Path(page).write_text(before + begin + "\n".join([*lines, end]) + after, encoding="utf-8")
