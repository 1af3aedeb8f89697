"""Response classes that match Flink's REST API."""

from __future__ import annotations

import json
from typing import Any

import starlette.responses


class JSONResponse(starlette.responses.JSONResponse):
    """A JSON response that declares its charset, as Flink's responses do."""

    media_type = "application/json; charset=UTF-8"

    def render(self, content: Any) -> bytes:
        """Encode the content as UTF-8 JSON.

        Text copied from a request may contain lone surrogates. UTF-8 cannot encode them, so they
        are escaped.
        """
        text = json.dumps(content, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
        return text.encode(errors="backslashreplace")
