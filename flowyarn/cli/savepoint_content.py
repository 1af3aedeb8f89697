"""The `flow savepoint inspect` command, which summarizes a savepoint or exports a state."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import datetime
from typing import Any

import click

from flowyarn.errors import UsageError
from flowyarn.system.text import printable


def show(
    path: str | None, operator: str | None, state: str | None, output: str | None, as_json: bool
) -> None:
    """Print a summary of a savepoint or checkpoint, or export one of its states.

    The summary is printed if `operator`, `state` and `output` are all None.

    Args:
        path: The path of the savepoint or checkpoint.
        operator: The operator whose state to export.
        state: The name of the state to export.
        output: The file to write the state to. None prints one JSON object per row.
        as_json: Whether to print the summary as JSON.

    Raises:
        FlowyarnError: If `path` is not a readable savepoint or checkpoint, or the state does not
            exist.
    """
    if path is None:
        raise UsageError("the savepoint path is missing", hint="flow savepoint inspect PATH")
    from flowyarn.state import SavepointReader

    savepoint = SavepointReader.read(path)
    if operator is not None or state is not None or output is not None:
        selected_state = savepoint.state(operator, state)
        if output is None:
            from flowyarn.state.export import json_lines

            for line in json_lines(selected_state):
                click.echo(printable(line))
        else:
            selected_state.write(output)
            click.echo(f"{selected_state}: {selected_state.entries:,} entries written to {output}")
        return
    content = savepoint.describe()
    if as_json:
        click.echo(json.dumps(content, indent=2))
        return
    for line in _lines(content):
        click.echo(printable(line))


def _lines(content: dict[str, Any]) -> Iterator[str]:
    snapshot_kind = "savepoint" if content["savepoint"] else "checkpoint"
    created_at = datetime.fromtimestamp(content["timestamp"] / 1000).strftime("%d.%m.%Y %H:%M:%S")
    yield f"{content['path']}"
    job = f"{content['job-name']} ({content['job-id']})"
    yield f"{snapshot_kind} {content['checkpoint-id']} of {job}"
    yield f"taken {created_at} by flowyarn {content['flowyarn']} and Python {content['python']}"
    for operator in content["operators"]:
        uid_label = f"uid {operator['uid']}" if operator["uid"] else "no uid"
        yield ""
        yield (
            f"{operator['name']}: {uid_label}, parallelism {operator['parallelism']} (max "
            f"{operator['max-parallelism']})"
        )
        if operator["coordinator-bytes"]:
            yield f"    coordinator state: {operator['coordinator-bytes']:,} bytes"
        if operator["uncommitted"]:
            yield f"    results to be committed: {operator['uncommitted']}"
        for state in operator["states"]:
            state_kind = f"{state['kind']} by key" if state["keyed"] else state["kind"]
            size = f"{state['entries']:,} entries, {state['bytes']:,} bytes"
            classes = f"; needs {', '.join(state['classes'])}" if state["classes"] else ""
            if "states" in state:
                state_kind, size = (
                    "files",
                    f"about {state['entries']:,} rows, {state['bytes']:,} bytes",
                )
            yield f"    {state['name']} ({state_kind}): {size}{classes}"
            for contained in state.get("states", ()):
                yield f"        {contained['name']} ({contained['kind']} by key)"
