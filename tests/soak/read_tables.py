"""Print the row counts of the soak test's tables as JSON, and optionally export the rows.

This program runs on a host, because only the hosts can resolve the names of the DataNodes.
"""

import argparse
import json
from pathlib import Path

import pyarrow.parquet as pq

from flowyarn.datastream.connectors.iceberg import CatalogLoader

parser = argparse.ArgumentParser()
parser.add_argument("catalog")
parser.add_argument("warehouse")
parser.add_argument("tables", nargs="+")
parser.add_argument("--export", type=Path, help="directory for one Parquet file per table")
arguments = parser.parse_args()

options = {"catalog-type": "jdbc", "uri": arguments.catalog, "warehouse": arguments.warehouse}
catalog = CatalogLoader("lake", options)
counts = {}
for name in arguments.tables:
    table = catalog.load_table("soak", name)
    snapshot = table.current_snapshot()
    counts[name] = int(snapshot.summary["total-records"]) if snapshot else 0
    if arguments.export:  # with PyIceberg's reader, not flowyarn's
        pq.write_table(table.scan().to_arrow(), arguments.export / f"{name}.parquet")
print(json.dumps(counts))
