"""Orders meet their payments by key: JSON rows of two topics, state, and a timer for the rest."""

import os

from pyflink.common import Row, Types, WatermarkStrategy
from pyflink.common.time import Time
from pyflink.datastream import StreamExecutionEnvironment
from pyflink.datastream.connectors.kafka import (
    KafkaOffsetsInitializer,
    KafkaRecordSerializationSchema,
    KafkaSink,
    KafkaSource,
)
from pyflink.datastream.formats.json import JsonRowDeserializationSchema, JsonRowSerializationSchema
from pyflink.datastream.functions import KeyedCoProcessFunction, RuntimeContext
from pyflink.datastream.state import StateTtlConfig, ValueStateDescriptor

BOOTSTRAP_SERVERS = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
ORDER = Types.ROW_NAMED(["id", "customer"], [Types.INT(), Types.STRING()])
PAYMENT = Types.ROW_NAMED(["order_id", "amount"], [Types.INT(), Types.DOUBLE()])
PAID = Types.ROW_NAMED(["id", "customer", "amount"], [Types.INT(), Types.STRING(), Types.DOUBLE()])


class Join(KeyedCoProcessFunction):
    def open(self, runtime_context: RuntimeContext):
        ttl = (
            StateTtlConfig.new_builder(Time.days(1))
            .set_update_type(StateTtlConfig.UpdateType.OnCreateAndWrite)
            .set_state_visibility(StateTtlConfig.StateVisibility.NeverReturnExpired)
            .build()
        )
        order = ValueStateDescriptor("order", ORDER)
        order.enable_time_to_live(ttl)
        self.order = runtime_context.get_state(order)
        self.payment = runtime_context.get_state(ValueStateDescriptor("payment", PAYMENT))

    def process_element1(self, value, ctx: "KeyedCoProcessFunction.Context"):
        payment = self.payment.value()
        if payment is None:
            self.order.update(value)
            ctx.timer_service().register_event_time_timer(2**62)  # at the end
        else:
            self.payment.clear()
            yield Row(value.id, value.customer, payment.amount)

    def process_element2(self, value, ctx: "KeyedCoProcessFunction.Context"):
        order = self.order.value()
        if order is None:
            self.payment.update(value)
        else:
            self.order.clear()
            yield Row(order[0], order[1], value[1])

    def on_timer(self, timestamp, ctx: "KeyedCoProcessFunction.OnTimerContext"):
        if self.order.value() is not None:
            yield Row(ctx.get_current_key(), self.order.value().customer, None)


def rows_of(env, topic, row_type):
    schema = JsonRowDeserializationSchema.builder().type_info(row_type).build()
    source = (
        KafkaSource.builder()
        .set_bootstrap_servers(BOOTSTRAP_SERVERS)
        .set_topics(topic)
        .set_group_id("payments")
        .set_starting_offsets(KafkaOffsetsInitializer.earliest())
        .set_bounded(KafkaOffsetsInitializer.latest())
        .set_value_only_deserializer(schema)
        .set_property("partition.discovery.interval.ms", "10000")
        .build()
    )
    return env.from_source(source, WatermarkStrategy.for_monotonous_timestamps(), topic)


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(2)
    orders = rows_of(env, os.environ["ORDERS"], ORDER)
    payments = rows_of(env, os.environ["PAYMENTS"], PAYMENT)
    serializer = (
        KafkaRecordSerializationSchema.builder()
        .set_topic(os.environ["PAID"])
        .set_key_serialization_schema(
            JsonRowSerializationSchema.builder().with_type_info(PAID).build()
        )
        .set_value_serialization_schema(
            JsonRowSerializationSchema.builder().with_type_info(PAID).build()
        )
        .build()
    )
    sink = (
        KafkaSink.builder()
        .set_bootstrap_servers(BOOTSTRAP_SERVERS)
        .set_record_serializer(serializer)
        .build()
    )
    (
        orders.connect(payments)
        .key_by(lambda order: order.id, lambda payment: payment.order_id, Types.INT())
        .process(Join(), output_type=PAID)
        .sink_to(sink)
    )
    env.execute("paid orders")


if __name__ == "__main__":
    main()
