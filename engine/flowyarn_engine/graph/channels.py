"""The mapping between producer and consumer subtasks, used by both ends of a channel."""

from __future__ import annotations

from typing import Final

from flowyarn_engine.graph import job_graph_pb2 as graph_pb

#: Partitioners that connect a consumer to only some of the producers.
POINTWISE: Final = frozenset({graph_pb.FORWARD, graph_pb.RESCALE})


def consumers_of(producer: int, producers: int, consumers: int, pointwise: bool) -> range:
    """Return the consumer subtasks that a producer subtask sends to, following Flink's rule.

    A pointwise edge divides the side with the higher parallelism into even, contiguous ranges.
    """
    if not pointwise:
        return range(consumers)
    if producers >= consumers:
        # Consumer c reads producers [c*P//C, (c+1)*P//C). Find the range that contains `producer`.
        consumer = ((producer + 1) * consumers - 1) // producers
        return range(consumer, consumer + 1)
    start = (producer * consumers + producers - 1) // producers
    end = ((producer + 1) * consumers + producers - 1) // producers
    return range(start, end)


def producers_of(consumer: int, producers: int, consumers: int, pointwise: bool) -> range:
    """Return the producer subtasks that a consumer subtask reads (inverse of `consumers_of`)."""
    if not pointwise:
        return range(producers)
    if producers >= consumers:
        return range(consumer * producers // consumers, (consumer + 1) * producers // consumers)
    producer = consumer * producers // consumers
    return range(producer, producer + 1)


def channels_of(
    consumer: int, producers: int, consumers: int, pointwise: bool
) -> list[tuple[int, int]]:
    """Return a (producer subtask, output channel index) pair for each input of a consumer."""
    return [
        (producer, consumers_of(producer, producers, consumers, pointwise).index(consumer))
        for producer in producers_of(consumer, producers, consumers, pointwise)
    ]
