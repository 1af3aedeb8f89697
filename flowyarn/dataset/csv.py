"""Reading of CSV files with given column types, like Flink's legacy `readCsvFile`."""

from __future__ import annotations

from flowyarn.common.typeinfo import TypeInformation, Types
from flowyarn.datastream.operator_specs import ProjectSpec
from flowyarn.datastream.output_types import OutputType
from flowyarn.datastream.stream import DataStream
from flowyarn.datastream.stream_execution_environment import StreamExecutionEnvironment
from flowyarn.datastream.utils import ArgumentTypeError
from flowyarn.formats.csv.format import CsvReaderFormat, CsvSchema
from flowyarn.io.file_source import FileSource


def read_csv(
    env: StreamExecutionEnvironment,
    file_path: str,
    types: list[TypeInformation],
    field_delimiter: str,
    ignore_first_line: bool,
) -> DataStream:
    """Return a stream that reads CSV lines as tuples with the given column types.

    Raises:
        ArgumentTypeError: If `types` is empty or contains a value that is not a `TypeInformation`.
    """
    if not types or not all(isinstance(column_type, TypeInformation) for column_type in types):
        raise ArgumentTypeError(
            f"read_csv_file requires a list of column types, got {types!r}",
            hint="for example [Types.STRING(), Types.INT()]",
        )
    schema = CsvSchema.builder().set_column_separator(field_delimiter)
    for index, type_info in enumerate(types):
        schema.add_column(f"f{index}", type_info)
    if ignore_first_line:
        schema.set_skip_first_data_row()
    csv_format = CsvReaderFormat.for_schema(schema.build())
    source = FileSource.for_record_stream_format(csv_format, file_path).build()
    rows = env.from_source(source, None, "CSV File")
    # A vectorized projection converts the Rows to tuples.
    fields = ProjectSpec(fields=tuple(range(len(types))))
    return rows._operator("To Tuple", fields, OutputType(Types.TUPLE(types), False))
