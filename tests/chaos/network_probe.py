"""A client of an external system that uses no flowyarn code.

Usage: network_probe.py SYSTEM ADDRESS FILE

Every two seconds, it performs a write like the job's. After each success, it appends the monotonic
time to the file. It pauses while FILE with the suffix `.paused` exists.
"""

from __future__ import annotations

import http.client
import socket
import sys
import time
import traceback
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

NAME = f"probe-{socket.gethostname()}"
#: The topic must exist.
KAFKA_TOPIC = "probe"
_HTTP_TIMEOUT_S = 4


def kafka(servers: str) -> Iterator[None]:
    """Commit transactions with one producer that has the default settings."""
    from confluent_kafka import Producer

    producer = Producer({"bootstrap.servers": servers, "transactional.id": NAME})
    producer.init_transactions()
    while True:
        producer.begin_transaction()
        producer.produce(KAFKA_TOPIC, b"")
        producer.commit_transaction()
        yield


def hdfs(name_node_web_address: str) -> Iterator[None]:
    """Write a file through WebHDFS. New connections reveal only the recovery of the servers."""

    def put(url: str, body: bytes) -> http.client.HTTPResponse:
        parts = urlsplit(url)
        connection = http.client.HTTPConnection(parts.netloc, timeout=_HTTP_TIMEOUT_S)
        connection.request("PUT", f"{parts.path}?{parts.query}", body, {"Connection": "close"})
        return connection.getresponse()

    query = "op=CREATE&overwrite=true&user.name=root"
    while True:
        with put(f"http://{name_node_web_address}/webhdfs/v1/tmp/{NAME}?{query}", b"") as redirect:
            data_node = redirect.headers["Location"]
        with put(data_node, b"probe") as response:
            assert response.status == http.client.CREATED, response.read()
        yield


def zookeeper(quorum: str) -> Iterator[None]:
    """Create an ephemeral node in a new session."""
    from kazoo.client import KazooClient

    while True:
        client = KazooClient(quorum, timeout=2)
        try:
            client.start(2)
            client.create_async(f"/{NAME}", ephemeral=True, sequence=True).get(timeout=2)
        finally:
            client.stop()
            client.close()
        yield


def main(system: str, address: str, path: str) -> None:
    writes = {"Kafka": kafka, "HDFS": hdfs, "ZooKeeper": zookeeper}[system]
    with open(path, "a", buffering=1) as successes:
        while True:
            try:
                for _ in writes(address):
                    successes.write(f"{time.monotonic()}\n")
                    time.sleep(2)
                    while Path(path).with_suffix(".paused").exists():
                        time.sleep(0.1)
            except Exception:  # start again with a new client
                traceback.print_exc(limit=0)
                time.sleep(0.5)


if __name__ == "__main__":
    main(*sys.argv[1:])
