"""Avro messages whose schemas are in a schema registry: Confluent's, or one that speaks like it."""

from __future__ import annotations

import io
from collections.abc import Mapping, Sequence
from typing import Any

from flowyarn.formats.avro.messages import (
    AvroDeserializationSchema,
    AvroSerializationSchema,
)
from flowyarn.formats.avro.schema import AvroSchema, fastavro_library
from flowyarn.formats.schema_registry import HEAD_BYTES, SchemaRegistry, head_of, id_in

__all__ = ["ConfluentRegistryAvroDeserializationSchema", "ConfluentRegistryAvroSerializationSchema"]


class ConfluentRegistryAvroDeserializationSchema(AvroDeserializationSchema):
    """Makes generic records (dicts) of one schema, whichever schema each was written with.

    The registry knows that one. What differs is resolved as Avro says: new fields get the defaults
    of the reader's schema, others are left out, an `int` becomes a `long`.
    """

    def __init__(self, schema: AvroSchema, registry: SchemaRegistry) -> None:
        super().__init__(schema)
        self._registry = registry
        #: The first bytes of a message -> the schemas to read it with: the writer's and ours.
        self._schemas: dict[bytes, tuple[Any, Any]] = {}

    def __getstate__(self) -> dict[str, Any]:
        return {**self.__dict__, "_schemas": {}}

    @staticmethod
    def for_generic(  # type: ignore[override]
        schema: AvroSchema, url: str, registry_configs: Mapping[str, Any] | None = None
    ) -> ConfluentRegistryAvroDeserializationSchema:
        """Read messages as records of `schema`.

        Args:
            schema: of the records.
            url: of the registry.
            registry_configs: see `SchemaRegistry`.
        """
        registry = SchemaRegistry(url, registry_configs)
        return ConfluentRegistryAvroDeserializationSchema(schema, registry)

    def _read(self, messages: list[bytes]) -> list[Any]:
        schemas = self._schemas
        for head in {message[:HEAD_BYTES] for message in messages} - schemas.keys():
            written = self._registry.avro_schema(id_in(head))
            schemas[head] = written, self._ours(written)
        read, stream = fastavro_library().schemaless_reader, io.BytesIO
        return [
            read(stream(message[HEAD_BYTES:]), *schemas[message[:HEAD_BYTES]])
            for message in messages
        ]

    def _ours(self, written: Any) -> Any:
        """What records become that were written with a schema; None: they stay as they are."""
        ours = self._schema.parsed
        # With a reader's schema fastavro would compare the two, which takes time.
        return None if written == ours else ours


class ConfluentRegistryAvroSerializationSchema(AvroSerializationSchema):
    """Makes Avro messages, and registers their schema with the first one."""

    def __init__(self, subject: str, schema: AvroSchema, registry: SchemaRegistry) -> None:
        super().__init__(schema)
        self._subject = subject
        self._registry = registry

    @staticmethod
    def for_generic(  # type: ignore[override]
        subject: str,
        schema: AvroSchema,
        url: str,
        registry_configs: Mapping[str, Any] | None = None,
    ) -> ConfluentRegistryAvroSerializationSchema:
        """Write records of `schema`.

        Args:
            subject: under which the registry keeps it; `<topic>-value` by custom.
            schema: of the records.
            url: of the registry.
            registry_configs: see `SchemaRegistry`.
        """
        registry = SchemaRegistry(url, registry_configs)
        return ConfluentRegistryAvroSerializationSchema(subject, schema, registry)

    def _messages(self, elements: Sequence[Any]) -> list[bytes]:
        if not self._head:
            self._head = head_of(self._registry.register(self._subject, self._schema.text))
        return super()._messages(elements)
