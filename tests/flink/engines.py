"""Flink and flowyarn behind one interface, so that a conformance test can run on either."""

from __future__ import annotations

import datetime
import itertools
import json
import math
import re
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from typing import Any, Final
from zoneinfo import ZoneInfo

from flowyarn.errors import FlowyarnError
from flowyarn.native.compiled import extension
from flowyarn.records.data_types import DataType, DataTypes, RowType
from flowyarn.table import EnvironmentSettings, TableEnvironment
from tests.flink.comparison import from_json
from tests.flink.record import CONNECTOR_ARTIFACTS, RELEASES, recorder_command
from tests.flink.table_codecs import TableDecoder, TableEncoder

#: The result of a script that is rejected or whose job fails. Messages are printed, not compared.
ERROR: Final = "error"

_ROW_KINDS: Final = ("+I", "-U", "+U", "-D")
_QUERY: Final = re.compile(r"\s*(SELECT|WITH)\b")


class Engine(ABC):
    """A SQL engine that returns values in the JSON notation of README.md."""

    def changes(
        self,
        *statements: str,
        batch: bool = False,
        zone: str = "UTC",
        settings: Mapping[str, str] | None = None,
        limit: int | None = None,
    ) -> Any:
        """Execute statements in a new session at parallelism 1, waiting for each job.

        Args:
            statements: The statements. A query starts with `SELECT` or `WITH`.
            batch: Whether to use batch mode.
            zone: The session time zone.
            settings: Additional configuration options.
            limit: The number of changes after which a query is canceled.

        Returns:
            The changelog of the last statement as pairs such as `["+I", [1, "a"]]`, or `ERROR`.
        """
        mode = "batch" if batch else "streaming"
        return self._run(statements, mode, zone, settings or {}, limit)

    def rows(self, *statements: str, **arguments: Any) -> Any:
        """Return the sorted rows that remain after `changes` is applied, or `ERROR`."""
        changes = self.changes(*statements, **arguments)
        if changes == ERROR:
            return ERROR
        rows = []
        for kind, row in changes:
            if kind.startswith("+"):
                rows.append(row)
            else:
                rows.remove(row)
        return sorted(rows, key=json.dumps)

    def decode(
        self,
        format: str,
        columns: str,
        messages: Sequence[bytes | str | None],
        options: Mapping[str, str] | None = None,
        metadata: Sequence[str] = (),
    ) -> Any:
        """Deserialize messages with a table format, without a job or a server.

        Args:
            format: The name of the format, such as `json`.
            columns: The physical columns, as in CREATE TABLE.
            messages: The messages. A string is encoded as UTF-8, and None is a tombstone.
            options: The format options, without the prefix.
            metadata: The keys of the format's metadata to append to each row.

        Returns:
            For each message, its changes such as `[["+I", [1, "a"]]]` or `ERROR`. The whole result
            is `ERROR` if the options or the types are rejected.
        """
        payloads = [item.encode() if isinstance(item, str) else item for item in messages]
        return self._decode(format, columns, payloads, options or {}, metadata)

    def encode(
        self,
        format: str,
        columns: str,
        rows: Sequence[Sequence[Any]],
        options: Mapping[str, str] | None = None,
    ) -> Any:
        """Serialize rows with a table format. See `decode` for the other arguments.

        Args:
            rows: Rows such as `[1, "a"]`, or changes such as `["-D", [1, "a"]]`.

        Returns:
            For each row, its message or `ERROR`. A message is text, hexadecimal if it is not UTF-8,
            or None for a tombstone. The whole result is `ERROR` if the options or the types are
            rejected.
        """
        changes = [row if len(row) == 2 and row[0] in _ROW_KINDS else ["+I", row] for row in rows]
        messages = self._encode(format, columns, changes, options or {})
        return ERROR if messages == ERROR else list(map(_printable, messages))

    @abstractmethod
    def _decode(
        self,
        format: str,
        columns: str,
        messages: Sequence[bytes | None],
        options: Mapping[str, str],
        metadata: Sequence[str],
    ) -> Any: ...

    @abstractmethod
    def _encode(
        self, format: str, columns: str, changes: Sequence[Any], options: Mapping[str, str]
    ) -> Any: ...

    @abstractmethod
    def _run(
        self,
        statements: Sequence[str],
        mode: str,
        zone: str,
        settings: Mapping[str, str],
        limit: int | None,
    ) -> Any: ...


class Flink(Engine):
    """Flink 1.20 with its connectors, in a JVM that runs until `close` is called."""

    def __init__(self) -> None:
        command = recorder_command(RELEASES["1"], CONNECTOR_ARTIFACTS)
        pipe = subprocess.PIPE
        self._jvm = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True)

    def close(self) -> None:
        """Stop the JVM."""
        self._jvm.kill()
        self._jvm.communicate()

    def _request(self, **request: Any) -> dict[str, Any]:
        assert self._jvm.stdin is not None
        assert self._jvm.stdout is not None
        print(json.dumps(request), file=self._jvm.stdin, flush=True)
        answer: dict[str, Any] = json.loads(self._jvm.stdout.readline())
        if "error" in answer:
            print(f"Flink: {answer['error']}: {answer['message']}")
        return answer

    def _run(
        self,
        statements: Sequence[str],
        mode: str,
        zone: str,
        settings: Mapping[str, str],
        limit: int | None,
    ) -> Any:
        answer = self._request(
            statements=statements, mode=mode, zone=zone, settings=settings, limit=limit
        )
        return answer.get("changes", ERROR)

    def _decode(
        self,
        format: str,
        columns: str,
        messages: Sequence[bytes | None],
        options: Mapping[str, str],
        metadata: Sequence[str],
    ) -> Any:
        payloads = [None if message is None else message.hex() for message in messages]
        return self._results(
            decode=payloads, format=format, columns=columns, options=options, metadata=metadata
        )

    def _encode(
        self, format: str, columns: str, changes: Sequence[Any], options: Mapping[str, str]
    ) -> Any:
        results = self._results(encode=changes, format=format, columns=columns, options=options)
        if results == ERROR:
            return ERROR
        return [item if item in (None, ERROR) else bytes.fromhex(item) for item in results]

    def _results(self, **request: Any) -> Any:
        """Return the result for each message or row of a request."""
        results = self._request(zone="UTC", mode="streaming", **request).get("results")
        if results is None:
            return ERROR
        for index, result in enumerate(results):
            if isinstance(result, dict):
                print(f"Flink, item {index}: {result['error']}: {result['message'][:200]}")
                results[index] = ERROR
        return results


class Flowyarn(Engine):
    """flowyarn, embedded in this process. Only a `FlowyarnError` counts as `ERROR`."""

    def _run(
        self,
        statements: Sequence[str],
        mode: str,
        zone: str,
        settings: Mapping[str, str],
        limit: int | None,
    ) -> Any:
        session = TableEnvironment.create(
            EnvironmentSettings.in_batch_mode()
            if mode == "batch"
            else EnvironmentSettings.in_streaming_mode()
        )
        defaults = {"parallelism.default": "1", "restart-strategy.type": "none"}
        changes = []
        try:
            for key, value in {**defaults, "table.local-time-zone": zone, **settings}.items():
                session.get_config().set(key, value)
            for statement in statements:
                changes = self._execute(session, statement, limit)
        except FlowyarnError as error:
            print(f"flowyarn: {error}")
            return ERROR
        return changes

    def _execute(self, session: TableEnvironment, statement: str, limit: int | None) -> list[Any]:
        if not _QUERY.match(statement):
            session.execute_sql(statement).wait()
            return []
        table = session.sql_query(statement)
        row_type = table.get_resolved_schema().to_source_row_data_type()
        zone = session.get_config().get_local_timezone()
        with table.execute().collect() as changes:
            return [
                [change.get_row_kind().short_string, to_json(change, row_type, zone)]
                for change in itertools.islice(changes, limit)
            ]

    def _decode(
        self,
        format: str,
        columns: str,
        messages: Sequence[bytes | None],
        options: Mapping[str, str],
        metadata: Sequence[str],
    ) -> Any:
        decoder = _or_error(TableDecoder, format, columns, options, metadata)
        if decoder == ERROR:
            return ERROR

        def notation(changes: Any) -> Any:
            if changes in (None, ERROR):
                return changes
            return [[kind, to_json(row, decoder.row_type)] for kind, row in changes]

        results = [notation(_or_error(decoder.changes, [message])) for message in messages]
        pairs = list(zip(messages, results, strict=True))
        valid = [pair for pair in pairs if pair[1] != ERROR]
        for batch in filter(None, [*([pair] for pair in pairs), valid, pairs]):
            payloads, parts = zip(*batch, strict=True)
            expected = json.dumps(ERROR if ERROR in parts else list(itertools.chain(*parts)))
            if len(batch) > 1:
                rows = json.dumps(notation(_or_error(decoder.changes, payloads)))
                assert rows == expected, "a batch differs from single messages"
            columnar = json.dumps(notation(_or_error(decoder.columnar_changes, payloads)))
            assert columnar in ("null", expected), f"columns differ from rows for {payloads}"
            if format.endswith("json") and ERROR not in parts and extension("json_columns"):
                assert columnar != "null" or None in payloads, f"no columns for {payloads}"
        return results

    def _encode(
        self, format: str, columns: str, changes: Sequence[Any], options: Mapping[str, str]
    ) -> Any:
        encoder = _or_error(TableEncoder, format, columns, options)
        if encoder == ERROR:
            return ERROR
        changes = [(kind, from_json(row, encoder.row_type)) for kind, row in changes]
        results = [
            _or_error(lambda item: encoder.messages([item])[0], change) for change in changes
        ]
        valid = [pair for pair in zip(changes, results, strict=True) if pair[1] != ERROR]
        if valid:
            batch, expected = zip(*valid, strict=True)
            assert encoder.messages(batch) == list(expected), "a batch differs from single rows"
        return results


def _or_error(function: Callable[..., Any], *arguments: Any) -> Any:
    try:
        return function(*arguments)
    except FlowyarnError as error:
        print(f"flowyarn: {error}")
        return ERROR


def _printable(message: bytes | str | None) -> str | None:
    if not isinstance(message, bytes):
        return message
    try:
        return message.decode()
    except UnicodeDecodeError:
        return message.hex()


def to_json(value: Any, data_type: DataType, zone: str = "UTC") -> Any:
    """Convert a value to Recorder.java's notation. A naive TIMESTAMP_LTZ is a time in `zone`."""
    if value is None:
        return None
    if isinstance(data_type, RowType):
        return list(map(to_json, value, data_type.field_types(), itertools.repeat(zone)))
    if data_type.name == "ARRAY":
        return [to_json(element, data_type.parameters[0], zone) for element in value]
    if data_type.name in ("MAP", "MULTISET"):
        key_type, value_type = [*data_type.parameters, DataTypes.INT()][:2]
        entries = [
            [to_json(key, key_type, zone), to_json(item, value_type, zone)]
            for key, item in value.items()
        ]
        return sorted(entries, key=lambda entry: "null" if entry[0] is None else str(entry[0]))
    if isinstance(value, float):
        return from_json(value, data_type) if math.isfinite(value) else json.dumps(value)
    if isinstance(value, datetime.datetime):
        if data_type.name != "TIMESTAMP_LTZ":
            return f"{value.date()}T{_time(value.time(), seconds=False)}"
        instant = value.replace(tzinfo=value.tzinfo or ZoneInfo(zone)).astimezone(datetime.UTC)
        return f"{instant.date()}T{_time(instant.time(), seconds=True)}Z"
    if isinstance(value, datetime.time):
        return _time(value, seconds=False)
    if isinstance(value, datetime.date):
        return str(value)
    if isinstance(value, Decimal):
        return f"{value:f}"
    return value.hex() if isinstance(value, bytes | bytearray) else value


def _time(time: datetime.time, *, seconds: bool) -> str:
    """Format a time as `java.time` does, which omits zero seconds unless `seconds` is set."""
    if time.microsecond:
        return time.isoformat("microseconds" if time.microsecond % 1000 else "milliseconds")
    return time.isoformat("seconds" if seconds or time.second else "minutes")
