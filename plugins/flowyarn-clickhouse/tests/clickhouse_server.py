"""A ClickHouse test server with the subset of the HTTP interface that the connector uses.

    python clickhouse_server.py DIRECTORY PORT

The real server is not available as a Python package, but its engine is (chDB). Queries, types and
tables therefore behave as in ClickHouse. This file supplies only the HTTP layer.
"""

from __future__ import annotations

import sys
import tempfile
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl, urlsplit

from chdb.session import Session

PASSWORD = "secret"


class Interface(BaseHTTPRequestHandler):
    """An HTTP request handler that runs one query at a time."""

    session: Session

    def do_POST(self) -> None:
        settings = dict(parse_qsl(urlsplit(self.path).query))
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status, answer = 200, b""
        if self.headers["X-ClickHouse-Key"] != PASSWORD:
            status, answer = 403, b"Code: 516. DB::Exception: Authentication failed"
        else:
            try:
                answer = self.execute(settings, body)
            except RuntimeError as error:
                status, answer = 500, str(error).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def execute(self, settings: dict[str, str], body: bytes) -> bytes:
        """Run the query of a request and return the response body."""
        query, database = settings.pop("query", None), settings.pop("database")
        settings.pop("wait_end_of_query", None)  # this server always waits
        self.session.query(f"USE {database}")
        for name, value in settings.items():
            self.session.query(f"SET {name} = '{value}'")
        if query is None:
            answer: bytes = self.session.query(body.decode()).bytes()
            return answer
        with tempfile.NamedTemporaryFile() as file:  # the engine reads data from files only
            file.write(body)
            file.flush()
            insert, _, form = query.rpartition(" FORMAT ")
            self.session.query(f"{insert} FROM INFILE '{file.name}' FORMAT {form}")
        return b""

    def log_message(self, format: str, *arguments: object) -> None:
        """Suppress request logging."""


if __name__ == "__main__":
    Interface.session = Session(sys.argv[1])
    with HTTPServer(("127.0.0.1", int(sys.argv[2])), Interface) as server:
        print("ready", flush=True)
        server.serve_forever()
