"""The client of Iceberg REST catalogs: `'catalog-type' = 'rest'`. Requires pyiceberg."""

from __future__ import annotations

from typing import Any

from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.table import Table

from flowyarn.connectors.iceberg.untrusted_metadata import GuardedCatalog, GuardedTable


class RestTables(GuardedCatalog, RestCatalog):
    """pyiceberg's REST catalog client, hardened against remote code execution.

    It ignores settings from the server or from table properties that would make pyiceberg import a
    class.
    """

    def _fetch_config(self) -> None:
        configured = dict(self.properties)
        super()._fetch_config()
        # Drop the `auth` and `py-*` settings that the REST server sent. They name Python classes
        # that pyiceberg would import, which would let the server run code in this process.
        self.properties = {
            key: value
            for key, value in self.properties.items()
            if key != "auth" and not key.startswith("py-") or configured.get(key) == value
        }

    def _response_to_table(self, identifier_tuple: tuple[str, ...], table_response: Any) -> Table:
        table = super()._response_to_table(identifier_tuple, table_response)
        location = table.metadata_location
        return GuardedTable(identifier_tuple, table.metadata, location, self, table.config)
