"""MongoDB server fixture, with helpers that access the data without the connector."""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from ports import free_port
from pymongo import MongoClient

from flowyarn_mongodb import MongoCollection

SERVICES = Path(__file__).parents[3] / "scripts" / "services"


class Server:
    """A MongoDB server with helpers to populate and inspect collections."""

    def __init__(self, uri: str) -> None:
        self.uri = uri
        self.client: MongoClient[dict[str, Any]] = MongoClient(uri)

    def filled(self, documents: Iterable[dict[str, Any]]) -> MongoCollection:
        """Create a collection that contains `documents`."""
        collection = MongoCollection(self.uri, "tests", f"t{uuid4().hex[:12]}")
        documents = list(documents)
        if documents:
            self.client["tests"][collection.name].insert_many(documents)
        return collection

    def documents(self, collection: MongoCollection) -> list[dict[str, Any]]:
        return list(self.client["tests"][collection.name].find())


@pytest.fixture(scope="session")
def server() -> Iterator[Server]:
    """Use the server at $MONGODB_URI, or start a compatible one with scripts/services."""
    if uri := os.environ.get("MONGODB_URI"):
        server = Server(uri)
        yield server
        server.client.drop_database("tests")
        server.client.close()
        return
    port = free_port()
    # Avoid `tmp_path`: when root starts the server, it runs as another user.
    with tempfile.TemporaryDirectory(prefix="fy-mongodb-", dir="/tmp") as directory:
        Path(directory).chmod(0o711)
        environ = {**os.environ, "FLOW_SERVICES_DIR": directory, "FLOW_SERVICES_PORT": str(port)}
        started = subprocess.run([SERVICES, "start", "mongodb"], env=environ, timeout=900)
        if started.returncode == 3:
            pytest.skip("needs Java and Maven")
        started.check_returncode()
        server = Server(f"mongodb://127.0.0.1:{port}")
        yield server
        server.client.close()
        subprocess.run([SERVICES, "stop", "mongodb"], env=environ, check=True, timeout=120)
