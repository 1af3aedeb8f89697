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
from flowyarn.hadoop.metastore.client import TOKEN_KIND, Metastore, MetastoreSettings
from flowyarn.hadoop.metastore.tokens import new_token, renew_token
from flowyarn.hadoop.security.gssapi import Keytab
from flowyarn.hadoop.security.tokens import Token, container_credentials
from flowyarn.system.clock import SystemClock

logger = logging.getLogger(__name__)

#: The shortest and longest pause between two renewals (s). With Hive's default of a day, the
#: Metastore may be away for many of them.
PAUSE_MIN_S, PAUSE_MAX_S = 1.0, 3600.0
#: A token is renewed when this part of the time that it had left is over, if that is sooner.
RENEWAL_SHARE: Final = 0.25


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
    retry_s = PAUSE_MIN_S
    while first is not None:
        try:
            with closing(Metastore(MetastoreSettings.of(), keytab)) as metastore:
                token = first
                if hand_out is not None:
                    token = await asyncio.to_thread(new_token, metastore, user)
                    hand_out([token])
                # Only a renewal tells when a token ends.
                end_ms = await asyncio.to_thread(renew_token, metastore, token)
            logger.info("the token for the Hive Metastore is %s", "new" if hand_out else "renewed")
            pause_s = (end_ms - SystemClock().now_ms()) / 1000 * RENEWAL_SHARE
            retry_s = PAUSE_MIN_S
        except FlowyarnError as error:
            logger.warning("the token for the Hive Metastore was not renewed: %s", error)
            pause_s = retry_s = min(retry_s * 2, PAUSE_MAX_S)
        await asyncio.sleep(min(max(pause_s, PAUSE_MIN_S), PAUSE_MAX_S))
