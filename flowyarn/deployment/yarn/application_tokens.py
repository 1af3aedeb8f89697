"""The tokens that an application begins with, where there is Kerberos: for HDFS, YARN and Hive.

YARN renews them as long as they can be renewed; the JobManager does that for Hive's. That one is
shipped as a file: skein's driver, which submits where web servers believe nobody, takes no tokens.
"""

from __future__ import annotations

from collections.abc import Iterable

from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.resource_manager import ResourceManager
from flowyarn.errors import ClusterError, ConfigurationError
from flowyarn.hadoop.metastore.client import Metastore, MetastoreSettings
from flowyarn.hadoop.metastore.tokens import new_token
from flowyarn.hadoop.security.tokens import Token, addresses
from flowyarn.system.standard_streams import say
from flowyarn_engine.entrypoint.yarn.tokens import TokenSource, file_systems, for_service


def application_tokens(
    hadoop: HadoopConfiguration, resource_manager: ResourceManager, others: Iterable[str]
) -> list[Token]:
    """Ask for those of HDFS and YARN, by this user's ticket.

    Args:
        others: URLs of further file systems (security.kerberos.access.hadoopFileSystems).

    Raises:
        ClusterError: a server gives none.
    """
    renewer = hadoop.get("yarn.resourcemanager.principal")
    systems = file_systems(hadoop.values, [hadoop.default_fs, *others])
    for_hdfs = TokenSource(None, renewer, systems, hadoop.values).tokens()
    for_yarn = resource_manager.delegation_token(renewer)
    found = [*for_hdfs, for_service(for_yarn, ",".join(hadoop.resource_manager_addresses))]
    return [for_service(one, _by_address(hadoop, one.service)) for one in found]


def metastore_tokens(user: str) -> list[Token]:
    """A token for the Hive Metastore, if `hive-site.xml` names one that wants Kerberos.

    Few jobs need it: if there is none to be had, the application begins without.
    """
    try:
        settings = MetastoreSettings.of()
    except ConfigurationError:
        return []
    if not settings.principal:
        return []
    metastore = Metastore(settings)
    try:
        return [new_token(metastore, user)]
    except ClusterError as error:
        say(f"warning: jobs cannot ask the Hive Metastore: {error.message}")
        return []
    finally:
        metastore.close()


def _by_address(hadoop: HadoopConfiguration, service: str) -> str:
    """A token's service as Java's clients look for it."""
    if hadoop.get("hadoop.security.token.service.use_ip", "true").lower() != "true":
        return service
    names = service.split(",")
    known = addresses(one for one in names if not one.startswith("ha-"))
    return ",".join(known.get(one, one) for one in names)
