"""Apache Kafka connector: `KafkaSource` and `KafkaSink`.

Requires the `kafka` extra. The Kafka client library is loaded when a cluster is
accessed, not when this module is imported.
"""

from flowyarn.connectors.kafka.consumer import (
    FlinkKafkaConsumer,
    FlinkKafkaConsumerBase,
)
from flowyarn.connectors.kafka.legacy_producer import (
    FlinkKafkaProducer,
    FlinkKafkaProducerBase,
    Semantic,
)
from flowyarn.connectors.kafka.offsets import (
    KafkaOffsetResetStrategy,
    KafkaOffsetsInitializer,
    KafkaTopicPartition,
)
from flowyarn.connectors.kafka.record_serialization import (
    KafkaPartitioner,
    KafkaRecordSerializationSchema,
    KafkaRecordSerializationSchemaBuilder,
    KafkaTopicSelector,
)
from flowyarn.connectors.kafka.records import (
    DeserializationFailure,
    KafkaRecord,
    KafkaRecordDeserializationSchema,
)
from flowyarn.connectors.kafka.sink import KafkaSink, KafkaSinkBuilder
from flowyarn.connectors.kafka.source import KafkaSource, KafkaSourceBuilder
from flowyarn.io.base import DeliveryGuarantee

__all__ = [
    "DeliveryGuarantee",
    "FlinkKafkaConsumer",
    "FlinkKafkaConsumerBase",
    "FlinkKafkaProducer",
    "FlinkKafkaProducerBase",
    "KafkaOffsetResetStrategy",
    "KafkaOffsetsInitializer",
    "KafkaPartitioner",
    "KafkaRecord",
    "KafkaRecordDeserializationSchema",
    "KafkaRecordSerializationSchema",
    "KafkaRecordSerializationSchemaBuilder",
    "KafkaSink",
    "KafkaSinkBuilder",
    "KafkaSource",
    "KafkaSourceBuilder",
    "KafkaTopicPartition",
    "KafkaTopicSelector",
    "Semantic",
    "DeserializationFailure",
]
