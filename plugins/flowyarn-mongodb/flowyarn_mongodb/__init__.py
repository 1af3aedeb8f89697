"""MongoDB connector for flowyarn.

In SQL, use `CREATE TABLE ... WITH ('connector' = 'mongodb', ...)`. In the DataStream API, use
`MongoSource` and `MongoSink`.
"""

from flowyarn_mongodb.server import MongoCollection
from flowyarn_mongodb.sink import MongoSink
from flowyarn_mongodb.source import MongoSource

__all__ = ["MongoCollection", "MongoSink", "MongoSource"]
