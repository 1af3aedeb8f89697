"""Validation of the options that describe a YARN application: recovery, ACLs and resources."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.common.units import parse_duration
from flowyarn.config import options
from flowyarn.config.containers import container_variables
from flowyarn.errors import ConfigurationError

_GPU: Final = "yarn.io/gpu"
_ZOOKEEPER: Final = "high-availability.zookeeper."


@dataclass(frozen=True)
class Acl:
    """A YARN access control list: the users and groups with access besides the owner."""

    users: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()

    def __str__(self) -> str:
        """Return the ACL in Hadoop's format: "user1,user2 group1,group2", or "*" for everyone."""
        if "*" in (*self.users, *self.groups):
            return "*"
        return f"{','.join(self.users)} {','.join(self.groups)}"


@dataclass(frozen=True, kw_only=True)
class ApplicationOptions:
    """The validated recovery, ACL and resource options of a YARN application.

    Attributes:
        attempts: The number of ApplicationMaster failures that end the application. If it is 1, a
            crashed JobManager is not restarted inside its container either.
        validity_interval_ms: How long a failure counts toward `attempts`, or -1 for no time limit.
        storage_dir: The directory under which jobs are stored for recovery, or "" for the
            application's directory.
        view_acl: The ACL for viewing the application, or None if the option is not set.
        modify_acl: The ACL for modifying the application, or None if the option is not set.
        unused_keys: The ZooKeeper options that are set. They have no effect on YARN.
    """

    attempts: int
    validity_interval_ms: int
    storage_dir: str
    view_acl: Acl | None
    modify_acl: Acl | None
    gpus: int
    master_variables: dict[str, str]
    task_manager_variables: dict[str, str]
    unused_keys: tuple[str, ...]

    @classmethod
    def of(cls, configuration: Configuration) -> ApplicationOptions:
        """Read and validate the YARN application options in `configuration`.

        Raises:
            ConfigurationError: If a value is invalid, or cannot take effect on YARN.
        """
        _reject_other_deployments(configuration)
        unused = [key for key in configuration.to_dict() if key.startswith(_ZOOKEEPER)]
        return cls(
            attempts=_attempts(configuration),
            validity_interval_ms=_validity_interval_ms(configuration),
            storage_dir=_storage_dir(configuration),
            view_acl=_acl(options.YARN_VIEW_ACLS.key, configuration.get(options.YARN_VIEW_ACLS)),
            modify_acl=_acl(
                options.YARN_MODIFY_ACLS.key, configuration.get(options.YARN_MODIFY_ACLS)
            ),
            gpus=_gpus(configuration),
            master_variables=container_variables(configuration, options.MASTER_ENV),
            task_manager_variables=container_variables(configuration, options.TASKMANAGER_ENV),
            unused_keys=tuple(sorted(unused)),
        )


def _reject_other_deployments(configuration: Configuration) -> None:
    values = configuration.to_dict()
    keys = [key for key in values if key.startswith("high-availability.kubernetes.")]
    if configuration.get(options.HA_TYPE) == "kubernetes":
        keys.append(f"{options.HA_TYPE.key}: kubernetes")
    if configuration.get(options.HA_SKIP_JOB_RECOVERY):
        keys.append(options.HA_SKIP_JOB_RECOVERY.key)
    if configuration.contains(options.HA_CLUSTER_ID):
        keys.append(options.HA_CLUSTER_ID.key)
    if keys:
        raise ConfigurationError(
            f"not supported on YARN: {', '.join(keys)}",
            detail="high availability is on by default, and each application has its own job store",
            hint="remove the option",
        )
    if configuration.contains(options.HA_PORT) and configuration.contains(options.YARN_MASTER_PORT):
        raise ConfigurationError(
            f"{options.HA_PORT.key} and {options.YARN_MASTER_PORT.key} set the same port",
            hint="remove one of them",
        )


def _attempts(configuration: Configuration) -> int:
    attempts = configuration.get(options.YARN_ATTEMPTS)
    if not configuration.contains(options.HA_TYPE) or configuration.get(options.HA_TYPE) != "NONE":
        return attempts
    if configuration.contains(options.YARN_ATTEMPTS) and attempts > 1:
        raise ConfigurationError(
            f"{options.HA_TYPE.key}: NONE contradicts {options.YARN_ATTEMPTS.key}: {attempts}",
            hint=f"remove {options.HA_TYPE.key}; YARN needs no ZooKeeper to recover jobs",
        )
    return 1


def _validity_interval_ms(configuration: Configuration) -> int:
    text = configuration.get(options.YARN_ATTEMPTS_INTERVAL).strip()
    try:
        return -1 if text == "-1" else parse_duration(text).to_millis() or -1
    except ValueError as error:
        raise ConfigurationError(
            f"{options.YARN_ATTEMPTS_INTERVAL.key}: {text!r} is not allowed",
            detail=str(error),
            hint="set a duration such as `1 min`, or -1 to count all failures",
        ) from None


def _storage_dir(configuration: Configuration) -> str:
    directory = configuration.get(options.HA_STORAGE_DIR) or ""
    if directory and ("://" not in directory or directory.startswith("file:")):
        raise ConfigurationError(
            f"{options.HA_STORAGE_DIR.key} must be a URL that all nodes reach, got {directory!r}",
            hint="use hdfs://..., or remove the option to store jobs in the staging directory",
        )
    return directory.rstrip("/")


def _acl(key: str, text: str | None) -> Acl | None:
    if text is None:
        return None
    # Hadoop marks a groups-only ACL with a leading space, but configuration values are stripped.
    # Users therefore write `, group1` instead.
    lists = [tuple(filter(None, names.split(","))) for names in text.split()]
    if len(lists) > 2 or ", " in text.removeprefix(", "):
        raise ConfigurationError(
            f"{key}: {text!r} is not an access control list",
            hint="write `user1,user2 group1,group2`, or `, group1` for groups only",
        )
    return Acl(*lists)


def _gpus(configuration: Configuration) -> int:
    values = configuration.to_dict()
    names = configuration.get(options.EXTERNAL_RESOURCES) or []
    for key in values:
        if key.startswith("external-resource.") and key.split(".")[1] not in names:
            raise ConfigurationError(
                f"{key} belongs to a resource that is not enabled",
                hint=f"add {key.split('.')[1]} to {options.EXTERNAL_RESOURCES.key}",
            )
    gpus = 0
    for name in names:
        amount, resource = (
            option.key.replace("<name>", name)
            for option in (options.EXTERNAL_RESOURCE_AMOUNT, options.EXTERNAL_RESOURCE_YARN_KEY)
        )
        if values.get(resource) != _GPU or amount not in values:
            raise ConfigurationError(
                f"external resource {name!r} is not supported: only GPUs can be requested",
                hint=f"set {resource}: {_GPU}, and {amount}",
            )
        gpus += options.EXTERNAL_RESOURCE_AMOUNT.parse(values[amount])
    return gpus
