"""Draws clients as lanes over time. The colours within each second show how that second's requests were answered."""

import html
import math
from collections import Counter, defaultdict

from plot import save

# Fills in the order of the legend. They differ in brightness too, and suit light and dark pages.
FILLS = ("#3d8bdb", "#f2c14e", "#7b3fb5", "#d1403f")
WIDTH, LEFT, RIGHT, TOP = 720, 150, 20, 98
LANE, GAP, HEADING = 24, 4, 26


def draw(path, title, kinds, groups, seconds, marks):
    """`groups` maps headings to lanes by name. A lane is a list of (start, end, index in `kinds`), in seconds.

    `marks` are (second, label, text anchor).
    """
    first, last = seconds
    step = (WIDTH - LEFT - RIGHT) / (last - first)

    def x(second):
        return LEFT + (second - first) * step

    out, left, top = [], 14, TOP - HEADING + 8
    for kind, fill in zip(kinds, FILLS, strict=True):
        out.append(f'<rect x="{left}" y="39" width="12" height="12" fill="{fill}"/>{_text(left + 17, 49, kind)}')
        left += 40 + round(6.4 * len(kind))
    for heading, lanes in groups.items():
        top += HEADING
        out.append(_text(14, top - 6, heading, "name"))
        for name, spans in lanes.items():
            out.append(_text(LEFT - 8, top + LANE / 2 + 4, name, "soft", "end"))
            paths = defaultdict(str)
            for second, shares in _shares(spans, first, last):
                y = top + LANE
                for kind, share in sorted(shares.items()):
                    above = y - LANE * share / shares.total()
                    paths[kind] += f"M{x(second):.1f} {y:.1f}V{above:.1f}H{x(second + 1):.1f}V{y:.1f}z"
                    y = above
            out += [f'<path fill="{FILLS[kind]}" shape-rendering="crispEdges" d="{d}"/>' for kind, d in paths.items()]
            top += LANE + GAP
    for second, label, anchor in marks:
        out.append(f'<path style="stroke: var(--ink)" stroke-dasharray="4 3" d="M{x(second):.1f} {TOP - 28}V{top}"/>')
        out.append(_text(x(second) + (5 if anchor == "start" else -5), TOP - 18, label, anchor=anchor))
    for second in range(math.ceil(first / 10) * 10, last + 1, 10):
        out.append(_text(x(second), top + 14, f"{second} s", "soft", "middle"))
    save(path, title, WIDTH, top + 26, out)


def _shares(spans, first, last):
    """Returns each second with the time that each kind of span covers in it."""
    shares = defaultdict(Counter)
    for start, end, kind in spans:
        for second in range(max(first, math.floor(start)), min(last, math.ceil(end))):
            shares[second][kind] += min(end, second + 1) - max(start, second)
    return sorted(shares.items())


def _text(x, y, text, style="", anchor="start"):
    return f'<text class="{style}" x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{html.escape(text)}</text>'
