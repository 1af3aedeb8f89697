"""A job's profile, as REST tells it, for people: a picture, stacks as text, and the top of it.

A profile is a tree of calls; each has a `name`, the `time` it took with all that it called (ms),
how much of that it computed (`cpu`), and its `children`; a function has `owner` and `file`, too.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from html import escape
from typing import Any, Final

from flowyarn.system.text import printable

Profile = Mapping[str, Any]

#: The height of a row in the picture (pixels).
_ROW: Final = 18
#: Calls with a smaller share of the whole time are not drawn.
_SHARE_MIN: Final = 0.0005
#: The number of functions in the table at most.
_FUNCTIONS_MAX: Final = 20

#: Widths are percentages of the row above. So a click that makes one call as wide as the picture
#: widens the calls below it, too: only the `svg` element around all calls is changed.
_PICTURE: Final = """\
<svg xmlns="http://www.w3.org/2000/svg" width="100%" height="{height}">
<style>
text {{ font: 12px sans-serif; pointer-events: none; fill: #1c2430; }}
rect {{ fill: #d5dae1; stroke: #fff; cursor: pointer; }}
.user {{ fill: #f4a259; }} .library {{ fill: #f6dfa4; }}
</style>
<text x="4" y="14">{title}</text>
<svg id="calls" x="0" y="{row}" width="100%">
{calls}
</svg>
<script>
const all = document.getElementById("calls");
all.onclick = ({{ target }}) => {{
  const [x, width] = ["x", "width"].map((name) => parseFloat(target.parentNode.getAttribute(name)));
  all.setAttribute("x", `${{(-100 * x) / width}}%`);
  all.setAttribute("width", `${{1e4 / width}}%`);
}};
</script>
</svg>
"""
_TITLE: Final = (
    "{name}: {seconds:g} s. Orange: your functions; yellow: libraries; grey: flowyarn. "
    "A click makes a call wide, one on the first row all."
)


def label(call: Profile) -> str:
    """What a call is called: "parse (job.py:41)"."""
    name = printable(str(call["name"]))
    if "file" not in call:
        return name
    where = f"{call['file']}:{call['line']}" if call.get("line") else call["file"]
    return f"{name} ({printable(where)})"


def svg(profile: Profile, duration_ms: int) -> str:
    """A picture that stands alone: who calls stands above whom he calls, as wide as it took."""
    calls = list(_drawn(profile, 0.0, 1.0, 0))
    height = _ROW * (3 + max(depth for depth, _ in calls))
    title = _TITLE.format(name=label(profile), seconds=duration_ms / 1000)
    return _PICTURE.format(
        height=height,
        row=_ROW + 2,
        title=escape(title),
        calls="\n".join(drawn for _, drawn in calls),
    )


def _drawn(call: Profile, start: float, share: float, depth: int) -> Iterator[tuple[int, str]]:
    """A call and all below it: how deep it is, and its element."""
    waits = 1 - call["cpu"] / call["time"] if call["time"] else 0.0
    says = f"{label(call)}\n{share:.1%} of the time, {waits:.0%} of that waiting"
    yield (
        depth,
        f'<svg x="{100 * start:.4f}%" y="{depth * _ROW}" width="{100 * share:.4f}%" '
        f'height="{_ROW}"><rect class="{call.get("owner", "")}" width="100%" height="100%">'
        f"<title>{escape(says)}</title></rect>"
        f'<text x="4" y="13">{escape(label(call))}</text></svg>',
    )
    for child in call["children"]:
        part = share * child["time"] / call["time"]
        if part >= _SHARE_MIN:
            yield from _drawn(child, start, part, depth + 1)
        start += part


def folded(profile: Profile) -> str:
    """A line for each stack, `outermost;...;innermost milliseconds`, as tools for them read it."""
    return "".join(
        f"{';'.join(label(call).replace(';', ',') for call in stack)} {round(spent_ms)}\n"
        for stack, spent_ms, _ in _stacks(profile, ())
        if round(spent_ms)
    )


def table(profile: Profile) -> str:
    """The user's functions that took most, with what they call of others, and the rest."""
    spent: dict[str, list[float]] = {}
    lines: dict[str, dict[str, float]] = {}
    for stack, spent_ms, cpu_ms in _stacks(profile, ()):
        users = [call for call in stack if call.get("owner") == "user"]
        name = f"{users[-1]['name']} {users[-1]['file']}" if users else "flowyarn"
        total = spent.setdefault(name, [0.0, 0.0])
        total[0] += spent_ms
        total[1] += cpu_ms
        shown = label(users[-1]) if users else "flowyarn itself"
        by_line = lines.setdefault(name, {})
        by_line[shown] = by_line.get(shown, 0.0) + spent_ms
    rows = [" share  waits  function, at the line that took most"]
    for name, (spent_ms, cpu_ms) in sorted(spent.items(), key=lambda one: -one[1][0]):
        if spent_ms:
            most = max(lines[name], key=lines[name].__getitem__)
            share, waits = spent_ms / profile["time"], max(0.0, 1 - cpu_ms / spent_ms)
            rows.append(f"{share:6.1%} {waits:6.0%}  {most}")
    return "\n".join(rows[: _FUNCTIONS_MAX + 1])


def _stacks(
    call: Profile, above: tuple[Profile, ...]
) -> Iterator[tuple[tuple[Profile, ...], float, float]]:
    """Each call with those above it, and the time that it took itself: all, and computing."""
    stack = (*above, call)
    own = [call[name] - sum(one[name] for one in call["children"]) for name in ("time", "cpu")]
    yield stack, max(0.0, own[0]), max(0.0, own[1])
    for child in call["children"]:
        yield from _stacks(child, stack)
