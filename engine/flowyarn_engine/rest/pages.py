"""Static files of the web UI, read once and served from memory to prevent path traversal."""

from __future__ import annotations

import hashlib
from importlib import resources

from starlette.requests import Request
from starlette.responses import Response

from flowyarn_engine.rest.requests import RestError

_TYPES = {
    "html": "text/html; charset=utf-8",
    "css": "text/css; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "svg": "image/svg+xml",
}


class WebUi:
    """Serves the files in `rest/static/`: index.html at `/` and the others at `/web/<name>`.

    Subdirectories are not served. All URLs in the files are relative, so that they also work
    through YARN's proxies.
    """

    def __init__(self) -> None:
        directory = resources.files("flowyarn_engine.rest") / "static"
        self._files = {
            path.name: path.read_bytes()
            for path in directory.iterdir()
            if path.name.rpartition(".")[2] in _TYPES
        }

    async def index(self, request: Request) -> Response:
        """Serve index.html."""
        return self._respond(request, "index.html")

    async def file(self, request: Request) -> Response:
        """Serve a static file by name."""
        return self._respond(request, request.path_params["name"])

    def _respond(self, request: Request, name: str) -> Response:
        data = self._files.get(name)
        if data is None:
            raise RestError(404, f"Unable to load requested file /web/{name}.")
        tag = f'"{hashlib.sha256(data).hexdigest()[:32]}"'
        headers = {"ETag": tag, "Cache-Control": "no-cache"}
        if request.headers.get("if-none-match") == tag:
            return Response(status_code=304, headers=headers)
        return Response(data, media_type=_TYPES[name.rpartition(".")[2]], headers=headers)
