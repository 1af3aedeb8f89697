import json
import pickle

import pyarrow.parquet as pq
import pytest

from flowyarn.connectors.files.sink import FileSink
from flowyarn.connectors.files.sink_config import BucketAssigner
from flowyarn.errors import ConfigurationError
from flowyarn.formats.avro.files import AvroSchema
from flowyarn.formats.parquet import AvroParquetReaders, AvroParquetWriters
from flowyarn.io.file_source import FileSource
from flowyarn.records.batch import RecordBatch

SCHEMA = {
    "type": "record",
    "name": "test",
    "fields": [
        {"name": "none", "type": "null"},
        {"name": "truth", "type": "boolean"},
        {"name": "maybe", "type": ["null", "int"]},
        {"name": "union", "type": ["int", "double", "null"]},
        {"name": "suit", "type": {"type": "enum", "name": "Suit", "symbols": ["A", "B"]}},
        {"name": "counts", "type": {"type": "map", "values": "long"}},
        {
            "name": "items",
            "type": {
                "type": "array",
                "items": {
                    "type": "record",
                    "name": "item",
                    "fields": [{"name": "x", "type": "int"}],
                },
            },
        },
    ],
}


def record(maybe, union):
    return {
        "none": None,
        "truth": True,
        "maybe": maybe,
        "union": union,
        "suit": "A",
        "counts": {"a": 1},
        "items": [{"x": 1}, {"x": 2}],
    }


RECORDS = [record(1, 1), record(None, 2.5), record(2, None)]


def test_generic_records_round_trip_through_parquet(tmp_path, writer_context, read_all):
    schema = AvroSchema.parse_string(json.dumps(SCHEMA))
    builder = FileSink.for_bulk_format(str(tmp_path), AvroParquetWriters.for_generic_record(schema))
    builder.with_bucket_assigner(BucketAssigner.base_path_bucket_assigner())
    sink = pickle.loads(pickle.dumps(builder.build()))
    writer = sink.create_writer(writer_context())
    writer.write_batch(RecordBatch.from_rows(RECORDS), 0)
    writer.flush(True)
    sink.create_committer().commit(writer.prepare_commit())
    writer.close()
    (path,) = tmp_path.iterdir()
    assert pq.ParquetFile(path).schema_arrow.field("union").type.num_fields == 2
    avro_format = AvroParquetReaders.for_generic_record(schema)
    source = FileSource.for_record_stream_format(avro_format, str(tmp_path)).build()
    assert read_all(source, max_rows=1, restore_after=1) == RECORDS


def test_writer_rejects_recursive_schema(tmp_path):
    recursive = {
        "type": "record",
        "name": "node",
        "fields": [{"name": "next", "type": ["null", "node"]}],
    }
    factory = AvroParquetWriters.for_generic_record(AvroSchema(json.dumps(recursive)))
    with pytest.raises(ConfigurationError, match="node is not supported in Parquet"):
        factory.create(None, None)
