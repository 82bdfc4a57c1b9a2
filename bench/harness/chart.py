"""The manual's chart: two bars for each load, against a line for Redis."""

from html import escape

LABELS, UNIT, ROW, BAR, TOP = 190, 210, 30, 11, 58
STYLE = """
text { font: 13px system-ui, sans-serif; fill: #1f2328 }
.figure { font-size: 11px; paint-order: stroke; stroke: #fff; stroke-width: 3 }
.one { fill: #8cb8e8 }
.three { fill: #0b5cad }
"""


def bar(series: str, y: int, ratio: float) -> str:
    end = LABELS + round(ratio * UNIT)
    return (
        f'<rect class="{series}" x="{LABELS}" y="{y}" width="{end - LABELS}" height="{BAR}"/>'
        f'<text class="figure" x="{end + 4}" y="{y + BAR - 1}">{ratio:.2f}</text>'
    )


def chart(rows: list[tuple[str, float, float]]) -> str:
    """A row has its label, and the ratios of one node and of three."""
    width = max(640, LABELS + round(max(max(row[1:]) for row in rows) * UNIT) + 44)
    height, even = TOP + ROW * len(rows) + 6, LABELS + UNIT
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" role="img">',
        "<title>Requests per second of Coracle, divided by those of Redis</title>",
        f"<style>{STYLE}</style>",
        f'<rect width="{width}" height="{height}" rx="6" fill="#fff"/>',
        f'<rect class="one" x="14" y="12" width="{BAR}" height="{BAR}"/>',
        '<text x="31" y="22">one node against one Redis</text>',
        f'<rect class="three" x="250" y="12" width="{BAR}" height="{BAR}"/>',
        '<text x="267" y="22">three nodes against Redis with two replicas</text>',
        f'<text x="{even - 8}" y="47" text-anchor="end">← Redis is faster</text>',
        f'<text x="{even + 8}" y="47">Coracle is faster →</text>',
        f'<path d="M{even} 35V{height - 8}" stroke="#c2372e"/>',
    ]
    for number, (label, one, three) in enumerate(rows):
        y = TOP + ROW * number
        parts.append(
            f'<text x="{LABELS - 8}" y="{y + BAR + 5}" text-anchor="end">{escape(label)}</text>'
        )
        parts += [bar("one", y, one), bar("three", y + BAR + 1, three)]
    return "\n".join([*parts, "</svg>\n"])
