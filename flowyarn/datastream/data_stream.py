"""The stream classes, including everything that PyFlink's `data_stream` module exports."""

from typing import TYPE_CHECKING

from flowyarn.datastream.closeable_iterator import CloseableIterator
from flowyarn.datastream.connected_streams import (
    BroadcastConnectedStream,
    BroadcastStream,
    ConnectedStreams,
)
from flowyarn.datastream.joined_streams import CoGroupedStreams, JoinedStreams
from flowyarn.datastream.keyed_stream import IntervalJoin, KeyedStream
from flowyarn.datastream.pyflink_exports import all_names
from flowyarn.datastream.split_stream import SplitStream
from flowyarn.datastream.stream import (
    CachedDataStream,
    DataStream,
    DataStreamSink,
    DataStreamSource,
)
from flowyarn.datastream.windowed_stream import AllWindowedStream, WindowedStream

__all__ = [
    "AllWindowedStream",
    "BroadcastConnectedStream",
    "BroadcastStream",
    "CachedDataStream",
    "CloseableIterator",
    "CoGroupedStreams",
    "ConnectedStreams",
    "DataStream",
    "DataStreamSink",
    "DataStreamSource",
    "IntervalJoin",
    "JoinedStreams",
    "KeyedStream",
    "SplitStream",
    "WindowedStream",
]

if not TYPE_CHECKING:
    __getattr__ = all_names(__name__)
