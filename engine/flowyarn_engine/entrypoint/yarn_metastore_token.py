"""Keeps an application's token for the Hive Metastore good.

YARN does not know such tokens, and one that nobody renews ends after a day. The JobManager renews
it, for up to a week; with a keytab it gets new ones, without an end.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import closing
from typing import Final

from flowyarn.errors import FlowyarnError
from flowyarn.hadoop.gssapi import Keytab
from flowyarn.hadoop.metastore import TOKEN_KIND, Metastore, MetastoreSettings
from flowyarn.hadoop.metastore_tokens import new_token, renew_token
from flowyarn.hadoop.tokens import Token, container_credentials

logger = logging.getLogger(__name__)

#: Between two renewals (s). The Metastore may be away for many of them.
RENEWAL_PAUSE_S: Final = 3600.0


async def keep_metastore_token(
    user: str, keytab: Keytab | None, hand_out: Callable[[Sequence[Token]], None] | None
) -> None:
    """Renew the token of this container again and again; returns if it has none.

    Args:
        user: whose application it is.
        keytab: gets new tokens; None: the first one is renewed.
        hand_out: gives new tokens to all containers, if there is a keytab.
    """
    first = container_credentials().of_kind(TOKEN_KIND)
    while first is not None:
        try:
            with closing(Metastore(MetastoreSettings.of(), keytab)) as metastore:
                if hand_out is None:
                    await asyncio.to_thread(renew_token, metastore, first)
                else:
                    hand_out([await asyncio.to_thread(new_token, metastore, user)])
            logger.info("the token for the Hive Metastore is %s", "new" if hand_out else "renewed")
        except FlowyarnError as error:
            logger.warning("the token for the Hive Metastore was not renewed: %s", error)
        await asyncio.sleep(RENEWAL_PAUSE_S)
