"""Tracks the spending of each user with keyed state and an event-time timer.

PyFlink and flowyarn run this file unchanged. Usage: spending.py REQUEST, where REQUEST is a
`Request` of contenders.py in JSON.
"""

import json
import sys

from pyflink.common import Configuration, Duration, SimpleStringSchema, Types, WatermarkStrategy
from pyflink.datastream import KeyedProcessFunction, StreamExecutionEnvironment
from pyflink.datastream.connectors import kafka
from pyflink.datastream.connectors.base import DeliveryGuarantee
from pyflink.datastream.state import ValueStateDescriptor

REPORT_DELAY_MS = 30_000


class TrackSpending(KeyedProcessFunction):
    """Counts a user's events and sums their amounts until a timer reports and resets both."""

    def open(self, runtime_context):
        descriptor = ValueStateDescriptor("basket", Types.PICKLED_BYTE_ARRAY())
        self.basket = runtime_context.get_state(descriptor)

    def process_element(self, event, ctx):
        basket = self.basket.value()
        if basket is None:
            ctx.timer_service().register_event_time_timer(ctx.timestamp() + REPORT_DELAY_MS)
            basket = {"count": 0, "total": 0.0}
        user, item = event["user"], event["item"]
        basket["total"] += item["quantity"] * item["price"]
        basket["count"] += 1
        self.basket.update(basket)
        yield {
            "event_id": event["event_id"],
            "sku": item["sku"],
            "country": user["country"],
            "user": user["id"],
            **basket,
        }

    def on_timer(self, timestamp, ctx):
        yield {"user": ctx.get_current_key(), **self.basket.value()}
        self.basket.clear()


def parse_event(line):
    """Parse a message with the standard library."""
    return json.loads(line)


def serialize_total(total):
    """Format a result with the standard library."""
    return json.dumps(total)


def define_job(request, parse=parse_event, serialize=serialize_total):
    """Return an environment that contains the job."""
    configuration = Configuration()
    for key, value in request["configuration"].items():
        configuration.set_string(key, value)
    env = StreamExecutionEnvironment.get_execution_environment(configuration)

    source = kafka.KafkaSource.builder().set_bootstrap_servers(request["servers"])
    source.set_topics(request["input"]).set_value_only_deserializer(SimpleStringSchema())
    source.set_starting_offsets(kafka.KafkaOffsetsInitializer.earliest())
    if request["is_bounded"]:
        source.set_bounded(kafka.KafkaOffsetsInitializer.latest())
    for key, value in request["consumer"].items():
        source.set_property(key, value)

    serializer = kafka.KafkaRecordSerializationSchema.builder().set_topic(request["output"])
    serializer.set_value_serialization_schema(SimpleStringSchema())
    sink = kafka.KafkaSink.builder().set_bootstrap_servers(request["servers"])
    sink.set_record_serializer(serializer.build())
    if request["is_exactly_once"]:
        sink.set_delivery_guarantee(DeliveryGuarantee.EXACTLY_ONCE)
        sink.set_transactional_id_prefix(request["output"])
    else:
        sink.set_delivery_guarantee(DeliveryGuarantee.AT_LEAST_ONCE)
    for key, value in request["producer"].items():
        sink.set_property(key, value)

    watermarks = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_seconds(2))
    lines = env.from_source(source.build(), watermarks, "shop events")
    events = lines.map(parse)
    activity = events.filter(lambda event: event["type"] != "heartbeat")
    totals = activity.key_by(lambda event: event["user"]["id"]).process(TrackSpending())
    totals.map(serialize, Types.STRING()).sink_to(sink.build())
    return env


if __name__ == "__main__":
    define_job(json.loads(sys.argv[1])).execute("spending")
