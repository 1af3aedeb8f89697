"""Delegation tokens of a Hive Metastore: containers prove by them whom they work for."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from flowyarn.hadoop.metastore.client import TOKEN_KIND, Metastore
from flowyarn.hadoop.metastore.thrift import I64, TEXT
from flowyarn.hadoop.security.tokens import Token

#: The name under which Hive's own clients look for the token.
TOKEN_ALIAS: Final = b"hive.metastore.delegation.token"


def new_token(metastore: Metastore, user: str) -> Token:
    """A token of the user who asks, by a ticket. The same user may renew it."""
    text = metastore.ask("get_delegation_token", (TEXT, user), (TEXT, user), result=TEXT)
    return replace(Token.from_url_string(text), alias=TOKEN_ALIAS, kind=TOKEN_KIND)


def renew_token(metastore: Metastore, token: Token) -> int:
    """Let a token last longer; returns when it ends now (ms since 1970)."""
    end_ms: int = metastore.ask("renew_delegation_token", (TEXT, token.url_string), result=I64)
    return end_ms
