"""What Hadoop reads where users prove who they are by Kerberos.

All processes have keys of one keytab, and one name, `localhost`; web servers go by their address.
"""

from __future__ import annotations

from hadoop_cluster.home import Settings
from hadoop_cluster.kerberos import METASTORE, REALM, RENAMED, STRANGER, SUPERUSER, USER, Realm

# Web pages ask for Kerberos too; or only RPC does, and pages are open, as in many companies.
WEB, RPC = "web", "rpc"
_SERVICE = "yarn"
_WEB_PRINCIPAL = "*"  # whatever name the keytab has of the server's


def core(realm: Realm, settings: Settings) -> dict[str, object]:
    """Over core-site.xml."""
    users = (SUPERUSER, _SERVICE, METASTORE, USER, STRANGER)
    found: dict[str, object] = {
        "hadoop.security.authentication": "kerberos",
        "hadoop.security.authorization": "true",
        "hadoop.rpc.protection": "privacy",
        "hadoop.security.auth_to_local": f"RULE:[1:$1@$0]({RENAMED}@{REALM})s/.*/{USER}/\nDEFAULT",
        # There are no such accounts on this machine.
        "hadoop.user.group.static.mapping.overrides": ";".join(f"{name}={name}" for name in users),
        # So that YARN may fetch new tokens for applications that outlive theirs.
        f"hadoop.proxyuser.{_SERVICE}.hosts": "*",
        f"hadoop.proxyuser.{_SERVICE}.groups": "*",
        # A Metastore makes directories as the user who asks it.
        f"hadoop.proxyuser.{METASTORE}.hosts": "*",
        f"hadoop.proxyuser.{METASTORE}.groups": "*",
    }
    if settings.kerberos == WEB:
        prefix = "hadoop.http.authentication"
        filters = "org.apache.hadoop.security.AuthenticationFilterInitializer"
        found |= {
            "hadoop.http.filter.initializers": filters,
            f"{prefix}.type": "kerberos",
            f"{prefix}.kerberos.principal": _WEB_PRINCIPAL,
            f"{prefix}.kerberos.keytab": realm.services,
            f"{prefix}.simple.anonymous.allowed": "false",
            f"{prefix}.signature.secret.file": realm.cookie_secret,
        }
    return found


def hdfs(realm: Realm, settings: Settings) -> dict[str, object]:
    """Over hdfs-site.xml."""
    found: dict[str, object] = {
        "dfs.permissions.superusergroup": SUPERUSER,
        "dfs.block.access.token.enable": "true",
        # Encrypted, an environment takes Java a minute.
        "dfs.data.transfer.protection": "authentication",
        # The DataNode has no privileged ports, and no HTTPS.
        "ignore.secure.ports.for.testing": "true",
        "dfs.web.authentication.kerberos.principal": _WEB_PRINCIPAL,
        "dfs.web.authentication.kerberos.keytab": realm.services,
    }
    for process in ("namenode", "datanode"):
        found[f"dfs.{process}.kerberos.principal"] = f"{SUPERUSER}/localhost@{REALM}"
        found[f"dfs.{process}.keytab.file"] = realm.services
    if settings.token_life_s:
        life_ms = settings.token_life_s * 1000
        found["dfs.namenode.delegation.token.max-lifetime"] = life_ms
        found["dfs.namenode.delegation.token.renew-interval"] = life_ms // 3
    return found


def yarn(realm: Realm, settings: Settings) -> dict[str, object]:
    """Over yarn-site.xml."""
    found: dict[str, object] = {
        "yarn.acl.enable": "true",
        "yarn.admin.acl": f"{_SERVICE},{SUPERUSER}",
        "yarn.resourcemanager.proxy-user-privileges.enabled": "true",
    }
    if settings.token_life_s:
        # How long before its end a token is replaced by a new one.
        remaining = "yarn.resourcemanager.system-credentials.valid-time-remaining"
        found[remaining] = settings.token_life_s * 1000 // 3
    for process in ("resourcemanager", "nodemanager"):
        found |= {
            f"yarn.{process}.principal": f"{_SERVICE}/localhost@{REALM}",
            f"yarn.{process}.keytab": realm.services,
            f"yarn.{process}.webapp.spnego-principal": _WEB_PRINCIPAL,
            f"yarn.{process}.webapp.spnego-keytab-file": realm.services,
        }
    return found


def queues() -> dict[str, object]:
    """Over capacity-scheduler.xml: by default everybody may kill everything."""
    return {"yarn.scheduler.capacity.root.acl_administer_queue": _SERVICE}


def java_options(realm: Realm) -> tuple[str, ...]:
    """For every JVM: Java knows no KRB5_CONFIG."""
    return (
        f"-Djava.security.krb5.conf={realm.configuration}",
        "--add-exports=java.security.jgss/sun.security.krb5=ALL-UNNAMED",
    )
