"""Draws requests as dots: the start from left to right, the duration from bottom to top. The SVG needs no other file,
and follows the reader's choice of a light or dark page.
"""

import html
import math
from dataclasses import dataclass, field

STYLE = """
svg { font: 12px system-ui, sans-serif;
  --page: #fff; --ink: #1f2328; --soft: #59636e; --line: #d1d9e0; --dot: #0969da; --bad: #cf222e }
@media (prefers-color-scheme: dark) {
  svg { --page: #0d1117; --ink: #f0f6fc; --soft: #9198a1; --line: #3d444d; --dot: #4493f8; --bad: #f85149 }
}
.page { fill: var(--page) } text { fill: var(--ink) } .soft { fill: var(--soft) }
.line { stroke: var(--line) } .name { font-weight: 600 }
.dots { stroke: var(--dot); stroke-width: 3; stroke-linecap: round; stroke-opacity: .65 }
.refused { stroke: var(--bad); stroke-width: 3 }
.fault { stroke: var(--bad); stroke-dasharray: 4 3 } .during { fill: var(--bad); fill-opacity: .08 }
"""
MS_MIN, MS_MAX = 0.3, 2000.0
LEFT, TOP, GAP = 52, 60, 30


@dataclass
class Panel:
    """One panel of the grid."""

    name: str
    said: str
    answered: list = field(default_factory=list)
    """Pairs: seconds since the start of the fault, and duration in milliseconds."""
    refused: list = field(default_factory=list)
    """Seconds since the start of the fault."""


def draw(path, title, rows, seconds, fault, columns=(), width=720, height=110):
    """Draws `rows` of panels, all from `seconds[0]` to `seconds[1]`. `fault` is the label at 0, and the fault's
    duration.
    """
    across = max(len(row) for row in rows)
    wide = (width - LEFT - 14 - GAP * (across - 1)) / across
    tall = TOP + len(rows) * (height + 44)
    out = []
    for at, name in enumerate(columns):
        out.append(f'<text class="name" x="{LEFT + at * (wide + GAP):.0f}" y="46">{html.escape(name)}</text>')
    for down, row in enumerate(rows):
        for at, panel in enumerate(row):
            out += _panel(
                panel, LEFT + at * (wide + GAP), TOP + down * (height + 44) + 16, wide, height, seconds, fault, at == 0
            )
    save(path, title, width, tall, out)


def save(path, title, width, tall, elements):
    """Writes an SVG file with a background, a title and these elements."""
    out = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {tall}" role="img"><title>'
        f"{html.escape(title)}</title>",
        f'<style>{STYLE}</style><rect class="page" width="{width}" height="{tall}" rx="6"/>',
        f'<text class="name" x="14" y="24" font-size="14">{html.escape(title)}</text>',
        *elements,
        "</svg>",
    ]
    with open(path, "w", encoding="utf-8") as file:
        file.write("\n".join(out) + "\n")


def _panel(panel, left, top, wide, height, seconds, fault, scale):
    first, last = seconds

    def x(second):
        return left + (second - first) / (last - first) * wide

    def y(ms):
        part = math.log(max(MS_MIN, min(ms, MS_MAX)) / MS_MIN) / math.log(MS_MAX / MS_MIN)
        return top + height * (1 - part)

    out = [
        f'<text class="name" x="{left:.0f}" y="{top - 7}">'
        f'{html.escape(panel.name)} <tspan class="soft" font-weight="400">{html.escape(panel.said)}</tspan></text>'
    ]
    if fault[1]:
        out.append(
            f'<rect class="during" x="{x(0):.1f}" y="{top}" width="{x(fault[1]) - x(0):.1f}" height="{height}"/>'
        )
    for ms, name in ((1, "1 ms"), (10, "10 ms"), (100, "100 ms"), (1000, "1 s")):
        out.append(f'<path class="line" d="M{left:.0f} {y(ms):.1f}h{wide:.0f}"/>')
        if scale:
            out.append(f'<text class="soft" x="{left - 6:.0f}" y="{y(ms) + 4:.1f}" text-anchor="end">{name}</text>')
    for second in range(math.ceil(first), math.floor(last) + 1, 1 if wide > 400 else 2):
        out.append(
            f'<text class="soft" x="{x(second):.1f}" y="{top + height + 15}" text-anchor="middle">'
            f"{f'{second} s' if second else fault[0]}</text>"
        )
    out.append(f'<path class="fault" d="M{x(0):.1f} {top}v{height}"/>')
    dots = {(round(x(second)), round(y(ms) / 2) * 2) for second, ms in panel.answered if first <= second <= last}
    out.append(f'<path class="dots" d="{_dots(sorted(dots))}"/>')
    if panel.refused:
        marks = sorted({round(x(second)) for second in panel.refused if first <= second <= last})
        out.append(f'<path class="refused" d="{"".join(f"M{across} {top}v7" for across in marks)}"/>')
    return out


def _dots(places):
    """Returns lines of length zero, each placed relative to the previous one. This keeps the file short, since there
    are thousands.
    """
    path, (x, y) = ["M0 0"], (0, 0)
    for across, down in places:
        path.append(f"m{across - x} {down - y}h0")
        x, y = across, down
    return "".join(path)
