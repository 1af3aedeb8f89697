"""ClickHouse's engine behind the part of its HTTP interface that the connector uses.

python clickhouse_server.py DIRECTORY PORT

The real server is no Python package; chDB is its engine as one. So queries, types and tables are
ClickHouse's, and what is around them is this file.
"""

from __future__ import annotations

import sys
import tempfile
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl, urlsplit

from chdb.session import Session

PASSWORD = "secret"


class Interface(BaseHTTPRequestHandler):
    """One query at a time."""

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
        """What the query of a request gives."""
        query, database = settings.pop("query", None), settings.pop("database")
        settings.pop("wait_end_of_query", None)  # one has to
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
        """Say nothing of requests."""


if __name__ == "__main__":
    Interface.session = Session(sys.argv[1])
    with HTTPServer(("127.0.0.1", int(sys.argv[2])), Interface) as server:
        print("ready", flush=True)
        server.serve_forever()
