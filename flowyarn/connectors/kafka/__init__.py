"""The Kafka connector, built on confluent-kafka and kafka-python."""
