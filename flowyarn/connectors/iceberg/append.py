"""A commit to an Iceberg table: pyiceberg's append, which knows whose files they are.

The table itself keeps how far each sink has come, as one of its properties that is set together
with the new snapshot. (Snapshots have that number, too, as Flink's do; but they expire.)

Imported by those who commit: it needs pyiceberg.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from pyiceberg.exceptions import ValidationException
from pyiceberg.manifest import (
    DataFile as IcebergFile,
)
from pyiceberg.manifest import (
    DataFileContent,
    FileFormat,
    ManifestContent,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestFile,
    ManifestWriter,
    ManifestWriterV2,
)
from pyiceberg.schema import Schema
from pyiceberg.table import Table, TableProperties, Transaction
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.refs import MAIN_BRANCH
from pyiceberg.table.snapshots import (
    Operation,
    SnapshotSummaryCollector,
    Summary,
    update_snapshot_summaries,
)
from pyiceberg.table.update import UpdatesAndRequirements
from pyiceberg.table.update.snapshot import _FastAppendFiles, _ManifestMergeManager
from pyiceberg.typedef import Record, TableVersion
from pyiceberg.types import IntegerType, ListType, NestedField, StructType
from pyiceberg.utils.properties import property_as_bool, property_as_int

from flowyarn.connectors.lake.files import DataFile, Replacement
from flowyarn.errors import OutputTargetError
from flowyarn.system.clock import SystemClock

#: Before the id of a sink: the property that has its last checkpoint, and when that was committed.
PROGRESS: Final = "flowyarn.committed."
#: The key in a snapshot's summary that names the sink, as Flink has it.
SINK_ID: Final = "flink.operator-id"
#: So many sinks a table remembers; the longest idle are forgotten first.
SINKS_MAX: Final = 100
_LIMITS: Final = ("min_snapshots_to_keep", "max_snapshot_age_ms", "max_ref_age_ms")


def committed_id(metadata: TableMetadata, sink_id: str) -> int:
    """The last checkpoint of a sink that is in the table; 0 if there is none."""
    return int(metadata.properties.get(f"{PROGRESS}{sink_id}", "0").partition(" ")[0])


def may_have_forgotten(metadata: TableMetadata) -> bool:
    """Whether there were more sinks than a table remembers."""
    return sum([key.startswith(PROGRESS) for key in metadata.properties]) >= SINKS_MAX


class CommittedElsewhereError(ValidationException):
    """Another committer was faster with the same files."""


class _Transaction(Transaction):
    """One whose changes do not depend on each other."""

    @property
    def table_metadata(self) -> TableMetadata:
        """The table without the changes. pyiceberg would copy all that is known of it, with each
        snapshot, some twenty times in a commit."""
        return self._table.metadata


class _Append(_FastAppendFiles):
    """Files of one sink, up to a checkpoint; they may take the place of others."""

    sink_id: str
    checkpoint_id: int
    replacements: Sequence[Replacement] = ()
    _removed: Sequence[IcebergFile] = ()

    def _validate_concurrency(self) -> None:
        """Called before an append is repeated because another came first: that may be this one."""
        metadata = self._transaction._table.metadata
        if committed_id(metadata, self.sink_id) >= self.checkpoint_id:
            raise CommittedElsewhereError(f"checkpoint {self.checkpoint_id} is in the table")

    def _current_branch_head_id(self) -> int | None:
        """A new branch begins as `main` is, as with Java; pyiceberg would begin it empty."""
        main_id = self._transaction.table_metadata.current_snapshot_id
        return super()._current_branch_head_id() or main_id

    def _commit(self) -> UpdatesAndRequirements:
        """The branch keeps its own limits of expiry, which pyiceberg would drop."""
        (adding, moving), requirements = super()._commit()
        ref = self._transaction.table_metadata.refs.get(self._target_branch or MAIN_BRANCH)
        limits = {} if ref is None else {name: getattr(ref, name) for name in _LIMITS}
        return (adding, moving.model_copy(update=limits)), requirements

    def _manifests(self) -> list[ManifestFile]:
        """A manifest for each way of dividing the table, which may have changed since files began;
        and others for files of deletes."""
        files, self._added_data_files = self._added_data_files, []
        try:
            manifests = super()._manifests()
        finally:
            self._added_data_files = files
        manifests = self._replaced(manifests) if self.replacements else self._merged(manifests)
        for spec_id, content in sorted({(one.spec_id, one.content) for one in files}):
            if content == DataFileContent.DATA:
                new_writer = self.new_manifest_writer(self.spec(spec_id))
            else:
                new_writer = self._writer_of_deletes(spec_id)
            with new_writer as writer:
                for one in files:
                    if (one.spec_id, one.content) == (spec_id, content):
                        writer.add(self._entry(one))
            manifests.append(writer.to_manifest_file())
        return manifests

    def _replaced(self, manifests: list[ManifestFile]) -> list[ManifestFile]:
        """Manifests that say which files go. A repeated commit finds those that came meanwhile.

        Files of deletes stay: they count for older rows only.

        Raises:
            OutputTargetError: a file may have rows of these partitions, and of others.
        """
        spec_id = self.replacements[0].layout_id
        partitions = {Record(*one.partition) for one in self.replacements}
        is_all = not self.spec(spec_id).fields
        removed: list[IcebergFile] = []
        left = []
        for manifest in manifests:
            is_data = manifest.content == ManifestContent.DATA
            entries = self.fetch_manifest_entry(manifest) if is_data else []
            if entries and not is_all and manifest.partition_spec_id != spec_id:
                name = ".".join(self._transaction._table.name())
                raise OutputTargetError(
                    f"partitions of {name} cannot be replaced: it has files that were divided in "
                    "another way",
                    hint="rewrite_data_files of Spark divides them anew",
                )
            going = [is_all or one.data_file.partition in partitions for one in entries]
            if not any(going):
                left.append(manifest)
                continue
            with self.new_manifest_writer(self.spec(manifest.partition_spec_id)) as writer:
                for entry, goes in zip(entries, going, strict=True):
                    (writer.delete if goes else writer.existing)(entry)
                    removed += [entry.data_file] * goes
            left.append(writer.to_manifest_file())
        self._removed = removed
        return left

    def _merged(self, manifests: list[ManifestFile]) -> list[ManifestFile]:
        """A manifest in place of many, as Java's writers make it: readers have to open each. Those
        of deletes, and of an older way of dividing the table, stay."""
        metadata, names = self._transaction.table_metadata, TableProperties
        given = metadata.properties
        if not property_as_bool(given, names.MANIFEST_MERGE_ENABLED, True):
            return manifests
        size = property_as_int(
            given, names.MANIFEST_TARGET_SIZE_BYTES, names.MANIFEST_TARGET_SIZE_BYTES_DEFAULT
        )
        count = property_as_int(
            given, names.MANIFEST_MIN_MERGE_COUNT, names.MANIFEST_MIN_MERGE_COUNT_DEFAULT
        )
        assert size is not None and count is not None
        wanted = ManifestContent.DATA, metadata.default_spec_id
        some = [one for one in manifests if (one.content, one.partition_spec_id) == wanted]
        others = [one for one in manifests if (one.content, one.partition_spec_id) != wanted]
        return [*_ManifestMergeManager(size, count, True, self).merge_manifests(some), *others]

    def _writer_of_deletes(self, spec_id: int) -> ManifestWriter:
        place = self.new_manifest_output()
        spec, schema = self.spec(spec_id), self.schema()
        return _ManifestOfDeletes(spec, schema, place, self._snapshot_id, self._compression)

    def _entry(self, file: IcebergFile) -> ManifestEntry:
        return ManifestEntry.from_args(
            status=ManifestEntryStatus.ADDED,
            snapshot_id=self._snapshot_id,
            sequence_number=None,
            file_sequence_number=None,
            data_file=file,
        )

    def _summary(self, snapshot_properties: Mapping[str, str] | None = None) -> Summary:
        metadata, totals = self._transaction.table_metadata, SnapshotSummaryCollector(0)
        for one in self._added_data_files:
            spec = metadata.specs()[one.spec_id]
            totals.add_file(data_file=one, schema=metadata.schema(), partition_spec=spec)
        for one in self._removed:
            spec = metadata.specs()[one.spec_id]
            totals.remove_file(data_file=one, schema=metadata.schema(), partition_spec=spec)
        parent = self._parent_snapshot_id
        before = None if parent is None else metadata.snapshot_by_id(parent)
        return update_snapshot_summaries(
            summary=Summary(
                operation=self._operation, **totals.build(), **(snapshot_properties or {})
            ),
            previous_summary=None if before is None else before.summary,
        )


class _ManifestOfDeletes(ManifestWriterV2):
    """pyiceberg writes none of these."""

    def content(self) -> ManifestContent:
        return ManifestContent.DELETES

    @property
    def _meta(self) -> dict[str, str]:
        return {**super()._meta, "content": "deletes"}

    def _with_partition(self, format_version: TableVersion) -> Schema:
        """Numbers of columns are ints; pyiceberg would write longs, and Java fail to read them."""
        whole = super()._with_partition(format_version)
        return Schema(*[_with_ints(one) for one in whole.fields])


def _with_ints(field: NestedField) -> NestedField:
    """The schema of an entry, with the right type for `equality_ids`."""
    if isinstance(field.field_type, StructType):
        inner = StructType(*[_with_ints(one) for one in field.field_type.fields])
        return NestedField(field.field_id, field.name, inner, required=field.required)
    if field.name != "equality_ids":
        return field
    numbers = ListType(136, IntegerType(), element_required=True)
    return NestedField(field.field_id, field.name, numbers, required=False)


def append(
    table: Table, sink_id: str, files: Sequence[DataFile], branch: str = MAIN_BRANCH
) -> None:
    """Commit files of one sink as one snapshot.

    Raises:
        CommittedElsewhereError: they are in the table by now.
        CommitFailedException: others are faster again and again; nothing has changed.
    """
    checkpoint_id = max([one.checkpoint_id for one in files])
    properties = {
        "flink.job-id": sink_id.partition("-")[0],
        SINK_ID: sink_id,
        "flink.max-committed-checkpoint-id": str(checkpoint_id),
    }
    transaction = _Transaction(table)
    replacements = [one for one in files if isinstance(one, Replacement)]
    takes_back = replacements or any([one.keys for one in files])
    operation = Operation.OVERWRITE if takes_back else Operation.APPEND
    adding = _Append(
        operation, transaction, table.io, snapshot_properties=properties, branch=branch
    )
    adding.sink_id, adding.checkpoint_id = sink_id, checkpoint_id
    adding.replacements = replacements
    for one in files:
        if not isinstance(one, Replacement):
            adding.append_data_file(_described(one))
    adding.commit()
    key = f"{PROGRESS}{sink_id}"
    idle = _longest_idle(table.metadata, key)
    if idle:
        transaction.remove_properties(*idle)
    transaction.set_properties({key: f"{checkpoint_id} {SystemClock().now_ms() // 1000}"})
    transaction.commit_transaction()


def _longest_idle(metadata: TableMetadata, new_key: str) -> list[str]:
    """The properties that go, so that there is room for another sink's."""
    sinks = {key: one for key, one in metadata.properties.items() if key.startswith(PROGRESS)}
    if new_key in sinks:
        return []
    by_time = sorted(sinks, key=lambda key: int(sinks[key].partition(" ")[2]))
    return by_time[: max(len(sinks) + 1 - SINKS_MAX, 0)]


def _described(file: DataFile) -> IcebergFile:
    """A file as manifests have it."""
    made = IcebergFile.from_args(
        content=DataFileContent.EQUALITY_DELETES if file.keys else DataFileContent.DATA,
        file_path=file.path,
        file_format=FileFormat.PARQUET,
        partition=Record(*file.partition),
        file_size_in_bytes=file.size,
        sort_order_id=None,
        equality_ids=list(file.keys) or None,
        key_metadata=None,
        **file.statistics,
    )
    made.spec_id = file.layout_id  # `from_args` would drop it
    return made


def known_paths(table: Table, branch: str = MAIN_BRANCH) -> set[str]:
    """The paths of all data files that a branch of the table has now."""
    snapshot = table.snapshot_by_name(branch)
    if snapshot is None:
        return set()
    entries: list[Any] = [
        entry
        for manifest in snapshot.manifests(table.io)
        for entry in manifest.fetch_manifest_entry(table.io)
    ]
    return {entry.data_file.file_path for entry in entries}
