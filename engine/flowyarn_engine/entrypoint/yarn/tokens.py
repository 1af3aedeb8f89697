"""An application that outlives its tokens: the JobManager has a keytab, and gets new ones in time.

TaskManagers are given them over the control stream. The keytab stays in the JobManager's container.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ClusterError
from flowyarn.hadoop.application_directory import KEYTAB_FILE, KRB5_FILE
from flowyarn.hadoop.hdfs import retry_timeout_s
from flowyarn.hadoop.security.gssapi import Keytab
from flowyarn.hadoop.security.namenode_rpc import NameNode
from flowyarn.hadoop.security.tokens import (
    Credentials,
    Token,
    addresses,
    replace_tokens,
)
from flowyarn.system.clock import Clock, SystemClock
from flowyarn_engine.entrypoint.yarn.container import YarnContainer, other_file_systems
from flowyarn_engine.entrypoint.yarn.metastore_token import keep_metastore_token
from flowyarn_engine.jobmanager.drivers import yarn_rest
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.link import Acceptor, TaskManagerLink

logger = logging.getLogger(__name__)

#: A token is replaced after this part of its life, as in Flink.
RENEWAL_SHARE: Final = 0.75
#: The shortest and longest pause between two tries (s); a NameNode may be failing over.
RETRY_MIN_S, RETRY_MAX_S = 2.0, 60.0


@dataclass(frozen=True)
class FileSystem:
    """An HDFS that the application goes to.

    Attributes:
        service: which tokens it takes: "ha-hdfs:NAME", or "host:port".
        name_nodes: "host:port" of their RPC.
    """

    service: str
    name_nodes: tuple[str, ...]


def file_systems(site: Mapping[str, str], urls: Iterable[str]) -> Iterator[FileSystem]:
    """What Hadoop's configuration says of these file systems."""
    for url in dict.fromkeys(urls):
        name = url.removeprefix("hdfs://").strip("/")
        if ":" in name:
            yield FileSystem(name, (name,))
            continue
        members = [part.strip() for part in site.get(f"dfs.ha.namenodes.{name}", "").split(",")]
        configured = [site.get(f"dfs.namenode.rpc-address.{name}.{one}", "") for one in members]
        yield FileSystem(f"ha-hdfs:{name}", tuple(filter(None, configured)))


def shipped_keytab(directory: Path, principal: str) -> Keytab | None:
    """The keytab in the JobManager's container; None where the application has none."""
    path = directory / KEYTAB_FILE
    if not path.exists():
        return None
    if (directory / KRB5_FILE).exists():
        os.environ["KRB5_CONFIG"] = str(directory / KRB5_FILE)
    return Keytab(str(path), principal, str(directory / "kerberos-ticket"))


class TokenSource:
    """Asks NameNodes for tokens (blocks).

    Args:
        keytab: to log in by; None: there is a ticket.
        renewer: who renews them.
        site: Hadoop's configuration, by which the NameNodes are authenticated.
    """

    def __init__(
        self,
        keytab: Keytab | None,
        renewer: str,
        systems: Iterable[FileSystem],
        site: Mapping[str, str],
    ) -> None:
        self._site = site
        self._keytab = keytab
        self._renewer = renewer
        self._systems = list(systems)

    def tokens(self) -> list[Token]:
        """A token for each file system.

        Raises:
            ClusterError: a file system gives none.
        """
        return [self._ask(system, renews=False)[0] for system in self._systems]

    def fetch(self) -> tuple[list[Token], int]:
        """A token for each file system, and when the first of them ends (ms since 1970).

        Only who renews them hears that.

        Raises:
            ClusterError: a file system gives none.
        """
        found = [self._ask(system, renews=True) for system in self._systems]
        return [token for token, _ in found], min([end_ms for _, end_ms in found])

    def _ask(self, system: FileSystem, *, renews: bool) -> tuple[Token, int]:
        """A new token; and its end if it is renewed, else 0."""
        problems = []
        for address in system.name_nodes:  # of two NameNodes one is in standby and refuses calls
            try:
                with closing(NameNode(address, self._keytab, self._site)) as name_node:
                    token = for_service(name_node.new_token(self._renewer), system.service)
                    return token, name_node.renew(token) if renews else 0
            except OSError as error:
                problems.append(f"{address}: {error}")
        raise ClusterError(f"{system.service} gives no token", detail="; ".join(problems))


def for_service(token: Token, service: str) -> Token:
    """The token under another name of its server."""
    return replace(token, alias=service.encode(), service=service)


class DelegationTokenManager:
    """Keeps the tokens of this container, and of all TaskManagers, good.

    Args:
        fetch: gives new tokens, and when they end (ms since 1970); blocks.
    """

    def __init__(self, fetch: Callable[[], tuple[list[Token], int]], clock: Clock) -> None:
        self._fetch, self._clock = fetch, clock
        self._links: set[TaskManagerLink] = set()
        self._new = Credentials()

    async def renew(self) -> float:
        """Replace the tokens; how long these are good for (s).

        Raises:
            ClusterError: HDFS gives none.
        """
        tokens, end_ms = await asyncio.to_thread(self._fetch)
        names = await asyncio.to_thread(addresses, [token.service for token in tokens])
        new = [for_service(token, names.get(token.service, token.service)) for token in tokens]
        self.hand_out(Credentials(tuple(new)).named(names).tokens)
        return (end_ms - self._clock.now_ms()) / 1000

    def hand_out(self, tokens: Sequence[Token]) -> None:
        """Let all containers use these tokens in place of older ones of their kinds."""
        # TaskManagers get only new tokens: those of the ApplicationMaster are none of their
        # business.
        self._new = self._new.replaced(tokens)
        replace_tokens(self._new.to_bytes())
        for link in self._links:
            link.send(self._message)

    async def begin(self, retry_timeout_s: float) -> float:
        """Replace the tokens, as `renew` does; a NameNode that serves is waited for."""
        waited_s = 0.0
        while True:
            try:
                return await self.renew()
            except ClusterError as error:
                if waited_s >= retry_timeout_s:
                    raise
                logger.warning("no tokens for HDFS yet: %s", error)
            await asyncio.sleep(RETRY_MIN_S)
            waited_s += RETRY_MIN_S

    async def run(self, left_s: float) -> None:
        """Renew them again and again.

        Args:
            left_s: how long those that there are are good for.
        """
        pause_s = left_s * RENEWAL_SHARE
        while True:
            await asyncio.sleep(pause_s)
            try:
                left_s = await self.renew()
                logger.info("new tokens for HDFS, good for %.0f s", left_s)
                pause_s = left_s * RENEWAL_SHARE
            except ClusterError as error:
                logger.warning("no new tokens for HDFS yet: %s", error)
                pause_s = min(max(RETRY_MIN_S, pause_s / 10), RETRY_MAX_S)

    def passing_on(self, accept: Acceptor) -> Acceptor:
        """`accept`, for TaskManagers that get the tokens first."""

        async def accepted(link: TaskManagerLink) -> None:
            self._links.add(link)
            link.send(self._message)
            try:
                await accept(link)
            finally:
                self._links.discard(link)

        return accepted

    @property
    def _message(self) -> pb.ToTaskManager:
        return pb.ToTaskManager(hadoop_tokens=pb.HadoopTokens(credentials=self._new.to_bytes()))


@asynccontextmanager
async def tokens_kept(
    configuration: Configuration, container: YarnContainer
) -> AsyncIterator[DelegationTokenManager | None]:
    """Log in by the application's keytab, and keep its tokens good meanwhile; None: it has none.

    The token for a Hive Metastore is kept good either way.

    Raises:
        ClusterError: HDFS gives no tokens.
    """
    principal = configuration.get(options.KERBEROS_PRINCIPAL) or ""
    keytab = shipped_keytab(container.directory, principal)
    await asyncio.to_thread(yarn_rest.log_in, keytab)
    keeper, running = None, []
    if keytab is not None:
        site = container.hadoop_site()
        systems = file_systems(site, [site.get("fs.defaultFS", ""), *other_file_systems()])
        keeper = DelegationTokenManager(
            TokenSource(keytab, container.user, systems, site).fetch, SystemClock()
        )
        running.append(asyncio.ensure_future(keeper.run(await keeper.begin(retry_timeout_s()))))
    hand_out = keeper.hand_out if keeper else None
    running.append(asyncio.ensure_future(keep_metastore_token(container.user, keytab, hand_out)))
    try:
        yield keeper
    finally:
        for one in running:
            one.cancel()
