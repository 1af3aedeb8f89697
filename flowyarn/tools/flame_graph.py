"""Rendering of a job profile from the REST API as a flame graph, folded stacks or a table.

A profile is a call tree. Each call has a `name`, a total `time` that includes its callees (ms), the
CPU part of that time (`cpu`), and `children`. A function also has an `owner` and a `file`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from html import escape
from itertools import pairwise
from typing import Any, Final

from flowyarn.system.text import printable

Profile = Mapping[str, Any]

#: The height of a flame graph row, in pixels.
_ROW: Final = 18
#: The flame graph omits function calls that take less than this fraction of the total time.
_SHARE_MIN: Final = 0.0005
#: The maximum number of functions in the table.
_FUNCTIONS_MAX: Final = 20
#: msgspec is recommended if calls of `json` take at least this fraction of the total time.
_JSON_SHARE_MIN: Final = 0.1

#: The SVG document of a flame graph. The width of each call is a percentage of the inner `svg`
#: element that contains all calls. The click handler can therefore zoom in on a call by moving and
#: resizing only that element.
_SVG_TEMPLATE: Final = """\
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
    "{name}: {seconds:g} s. Orange: your functions; yellow: libraries; gray: flowyarn. Click a "
    "call to zoom in, or the first row to reset."
)


def label(call: Profile) -> str:
    """Return the label of a call, such as "parse (job.py:41)"."""
    name = printable(str(call["name"]))
    if "file" not in call:
        return name
    location = f"{call['file']}:{call['line']}" if call.get("line") else call["file"]
    return f"{name} ({printable(location)})"


def svg(profile: Profile, duration_ms: int) -> str:
    """Return a standalone SVG flame graph with callers on top and widths proportional to time."""
    calls = list(_svg_elements(profile, 0.0, 1.0, 0))
    height = _ROW * (3 + max(depth for depth, _ in calls))
    title = _TITLE.format(name=label(profile), seconds=duration_ms / 1000)
    return _SVG_TEMPLATE.format(
        height=height,
        row=_ROW + 2,
        title=escape(title),
        calls="\n".join(drawn for _, drawn in calls),
    )


def _svg_elements(
    call: Profile, start: float, share: float, depth: int
) -> Iterator[tuple[int, str]]:
    """Yield the depth and the SVG element of a call and of each visible descendant."""
    waits = 1 - call["cpu"] / call["time"] if call["time"] else 0.0
    tooltip = f"{label(call)}\n{share:.1%} of the time, {waits:.0%} of that waiting"
    yield (
        depth,
        f'<svg x="{100 * start:.4f}%" y="{depth * _ROW}" width="{100 * share:.4f}%" '
        f'height="{_ROW}"><rect class="{call.get("owner", "")}" width="100%" height="100%">'
        f"<title>{escape(tooltip)}</title></rect>"
        f'<text x="4" y="13">{escape(label(call))}</text></svg>',
    )
    for child in call["children"]:
        part = share * child["time"] / call["time"]
        if part >= _SHARE_MIN:
            yield from _svg_elements(child, start, part, depth + 1)
        start += part


def folded(profile: Profile) -> str:
    """Return the profile as folded stacks, one `outermost;...;innermost milliseconds` per line."""
    return "".join(
        f"{';'.join(label(call).replace(';', ',') for call in stack)} {round(spent_ms)}\n"
        for stack, spent_ms, _ in _stacks(profile, ())
        if round(spent_ms)
    )


def table(profile: Profile) -> str:
    """Return a text table of the user functions that take the most time.

    A function's time includes the library and flowyarn code that it calls. Time spent outside of
    any user function is attributed to flowyarn.
    """
    spent: dict[str, list[float]] = {}
    lines: dict[str, dict[str, float]] = {}
    for stack, spent_ms, cpu_ms in _stacks(profile, ()):
        users = [call for call in stack if call.get("owner") == "user"]
        name = f"{users[-1]['name']} {users[-1]['file']}" if users else "flowyarn"
        total = spent.setdefault(name, [0.0, 0.0])
        total[0] += spent_ms
        total[1] += cpu_ms
        line_label = label(users[-1]) if users else "flowyarn itself"
        by_line = lines.setdefault(name, {})
        by_line[line_label] = by_line.get(line_label, 0.0) + spent_ms
    rows = [" share  waits  function, at the line that took most"]
    for name, (spent_ms, cpu_ms) in sorted(spent.items(), key=lambda item: -item[1][0]):
        if spent_ms:
            hottest_line = max(lines[name], key=lines[name].__getitem__)
            share, waits = spent_ms / profile["time"], max(0.0, 1 - cpu_ms / spent_ms)
            rows.append(f"{share:6.1%} {waits:6.0%}  {hottest_line}")
    return "\n".join(rows[: _FUNCTIONS_MAX + 1])


def json_advice(profile: Profile) -> str | None:
    """Return a recommendation of msgspec, or None if user code spends little time in `json`."""
    json_ms = sum(spent_ms for stack, spent_ms, _ in _stacks(profile, ()) if _is_in_json(stack))
    if not json_ms or (share := json_ms / profile["time"]) < _JSON_SHARE_MIN:
        return None
    return (
        f"Your functions spend {share:.0%} of the sampled time in Python's json module.\n"
        "msgspec.json.decode and msgspec.json.encode are faster. For the differences, see\n"
        '"JSON in Python functions" in the performance tuning guide.'
    )


def _is_in_json(stack: tuple[Profile, ...]) -> bool:
    """Return whether the innermost user function is calling `json` directly.

    The user cannot replace the calls that a library or flowyarn makes.
    """
    callees = [callee for caller, callee in pairwise(stack) if caller.get("owner") == "user"]
    is_in_user_code = stack[-1].get("owner") == "user"
    return bool(callees) and not is_in_user_code and callees[-1]["file"].startswith("json/")


def _stacks(
    call: Profile, above: tuple[Profile, ...]
) -> Iterator[tuple[tuple[Profile, ...], float, float]]:
    """Yield the stack of each call with its self time and self CPU time, in milliseconds."""
    stack = (*above, call)
    self_times = [
        call[name] - sum(child_call[name] for child_call in call["children"])
        for name in ("time", "cpu")
    ]
    yield stack, max(0.0, self_times[0]), max(0.0, self_times[1])
    for child in call["children"]:
        yield from _stacks(child, stack)
