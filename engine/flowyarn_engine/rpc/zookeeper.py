"""Leader discovery in ZooKeeper for clusters with several JobManagers.

The option `high-availability.type` enables it. The leader owns the following ephemeral node for the
duration of its session:

    <path.root>/<cluster id>/leader

The node contains the leader's address once its ports are open. The address is not trusted. The
JobManager at that address must still authenticate with the cluster secret.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ClusterUnreachableError, ConfigurationError
from flowyarn.system.extras import install_hint

if TYPE_CHECKING:
    from kazoo.client import KazooClient

#: The timeout in seconds for connecting to ZooKeeper.
CONNECT_S: Final = 10.0
#: The timeout in seconds for a TCP connection to one server. kazoo would wait for the whole session
#: timeout, so that the session would expire before it tried the next server.
SERVER_CONNECT_S: Final = 2.0
#: The longest pause between attempts to reconnect, in seconds. kazoo's default is an hour.
RECONNECT_PAUSE_MAX_S: Final = 1.0

_quiet = logging.getLogger("flowyarn.zookeeper")
_quiet.setLevel(logging.CRITICAL + 1)  # disable kazoo's logging, since errors are raised


@dataclass(frozen=True)
class LeaderAddress:
    """The addresses of the leading JobManager.

    Attributes:
        rest: The URL of the REST server.
        rpc: The "host:port" address that TaskManagers connect to.
    """

    rest: str
    rpc: str

    def to_json(self) -> bytes:
        """Serialize the addresses as JSON, to be stored in the leader's ZooKeeper node."""
        return json.dumps(asdict(self)).encode()


def is_elected(configuration: Configuration) -> bool:
    """Return whether the cluster elects its JobManager through ZooKeeper."""
    return configuration.get(options.HA_TYPE) == "zookeeper"


def leader_node(configuration: Configuration) -> str:
    """Return the ZooKeeper path of the leader node."""
    root = configuration.get(options.HA_ZOOKEEPER_ROOT).strip("/")
    cluster_id = configuration.get(options.HA_CLUSTER_ID).strip("/")
    return f"/{root}/{cluster_id}/leader"


@contextmanager
def session(configuration: Configuration, logger: logging.Logger = _quiet) -> Iterator[KazooClient]:
    """Open a ZooKeeper session and yield its client.

    Raises:
        ConfigurationError: If no quorum is configured or kazoo is not installed.
        ClusterUnreachableError: If ZooKeeper does not respond.
    """
    quorum = configuration.get(options.HA_ZOOKEEPER_QUORUM)
    if quorum is None:
        raise ConfigurationError(
            f"{options.HA_ZOOKEEPER_QUORUM.key} is not set",
            hint="set it to the ZooKeeper servers, for example host1:2181,host2:2181",
        )
    try:
        from kazoo.client import KazooClient
        from kazoo.exceptions import WriterNotClosedException
        from kazoo.handlers.threading import KazooTimeoutError, SequentialThreadingHandler
    except ImportError as error:
        raise ConfigurationError(
            "high-availability.type: zookeeper requires the kazoo package",
            hint=install_hint("zookeeper"),
        ) from error
    timeout_s = configuration.get(options.HA_ZOOKEEPER_TIMEOUT).to_seconds()
    handler = SequentialThreadingHandler()
    connect = handler.create_connection
    handler.create_connection = lambda **tcp: connect(**{**tcp, "timeout": SERVER_CONNECT_S})
    retry = {"max_tries": -1, "max_delay": RECONNECT_PAUSE_MAX_S}
    client = KazooClient(quorum, timeout_s, handler=handler, connection_retry=retry, logger=logger)
    try:
        client.start(CONNECT_S)
        yield client
    except (KazooTimeoutError, WriterNotClosedException) as error:
        raise ClusterUnreachableError(
            f"ZooKeeper at {quorum} does not respond",
            detail="ZooKeeper is required to locate the cluster's JobManager",
        ) from error
    finally:
        with suppress(WriterNotClosedException):  # the client's thread ends after its timeout
            client.stop()
            client.close()


def find_leader(configuration: Configuration) -> LeaderAddress:
    """Return the addresses of the current leader.

    Raises:
        ClusterUnreachableError: If there is currently no leader or ZooKeeper does not respond.
        ConfigurationError: See `session`.
    """
    node = leader_node(configuration)
    with session(configuration) as client:
        from kazoo.exceptions import KazooException, NoNodeError

        try:
            # Without a timeout, the request would block until a lost connection is restored.
            data = client.get_async(node).get(timeout=CONNECT_S)[0]
        except NoNodeError:
            data = b""
        except KazooException as error:
            raise ClusterUnreachableError(
                f"cannot read the leader address from ZooKeeper: {type(error).__name__}"
            ) from error
    try:
        return LeaderAddress(**json.loads(data))
    except (ValueError, TypeError) as error:
        raise ClusterUnreachableError(
            "the cluster currently has no leading JobManager",
            detail=f"ZooKeeper has no address in {node}",
            hint="start a JobManager with `flow cluster jobmanager start`",
        ) from error
