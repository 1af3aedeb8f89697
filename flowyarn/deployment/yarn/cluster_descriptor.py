"""Cluster deployment on YARN: prepares resources in parallel, submits and waits for startup.

The slow parts (see `preparation.py`) may start while the program's main() is still running.
"""

from __future__ import annotations

import json
import math
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.config.file import LOGGING_FILE, find_config_dir
from flowyarn.deployment.cluster_configuration import cluster_configuration
from flowyarn.deployment.program.interrupts import postponed_interrupts
from flowyarn.deployment.yarn.application_options import Acl, ApplicationOptions
from flowyarn.deployment.yarn.application_tokens import hbase_tokens, metastore_tokens
from flowyarn.deployment.yarn.cluster_specification import ClusterSpecification
from flowyarn.deployment.yarn.container_scripts import (
    CLASS_PATH_VARIABLE,
    PROFILE_FILE,
    master_profile,
    master_script,
    task_manager_script,
)
from flowyarn.deployment.yarn.kerberos_files import shared_kerberos_files
from flowyarn.deployment.yarn.preparation import Preparation
from flowyarn.deployment.yarn.shipped_files import ShippedFiles, shipped_files
from flowyarn.deployment.yarn.skein_client import CLASSES_FILE, ApplicationRequest, classes
from flowyarn.deployment.yarn.skein_patch import PATCH_FILE, write_patch
from flowyarn.deployment.yarn.start_up import StartUp
from flowyarn.deployment.yarn.yarn_cluster import APPLICATION_TAG, YarnCluster, skein_directory
from flowyarn.errors import ClusterUnreachableError, FlowyarnError
from flowyarn.hadoop.application_directory import (
    APPLICATION_FILE,
    CONFIGURATION_FILE,
    FILE_SYSTEMS_VARIABLE,
    HADOOP_DIRECTORY,
    KEYTAB_FILE,
    SECRET_FILE,
    SERVICE_TOKENS_FILE,
    SHIPPED_VARIABLE,
)
from flowyarn.hadoop.hdfs import RETRY_TIMEOUT_VARIABLE
from flowyarn.hadoop.security.kerberos import principal
from flowyarn.hadoop.security.tokens import RENEWED_VARIABLE, Credentials, write_private
from flowyarn.native.compiled import warn_if_missing
from flowyarn.system.c_locale import jvm_locale_variables
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.system.user import proxy_user
from flowyarn_engine.entrypoint.yarn import supervisor

if TYPE_CHECKING:
    from flowyarn.deployment.yarn.environment import ShippedEnvironment


SESSION, PER_JOB, APPLICATION = "session", "per-job", "application"

_NAMES = {
    SESSION: "flowyarn session cluster",
    PER_JOB: "flowyarn per-job cluster",
    APPLICATION: "flowyarn application cluster",
}
_JOB_MANAGER = "flowyarn_engine.entrypoint.yarn.job_manager"
_SUPERVISOR = supervisor.__name__
_TASK_MANAGER = "flowyarn_engine.entrypoint.yarn.task_manager"

#: The YARN option that lets the ResourceManager replace an application's expired tokens.
_NEW_TOKENS = "yarn.resourcemanager.proxy-user-privileges.enabled"


@dataclass(frozen=True, kw_only=True)
class Payload:
    """The workload to deploy with a cluster.

    Attributes:
        mode: SESSION, PER_JOB or APPLICATION.
        attached: Whether the client stays attached.
        files: A mapping from file names in the JobManager's container to local paths.
        archives: The names in `files` that are unpacked in the container.
        program: In application mode, the description of the program for application.json.
    """

    mode: str
    attached: bool = True
    files: Mapping[str, str] = field(default_factory=dict)
    archives: frozenset[str] = frozenset()
    program: Mapping[str, Any] = field(default_factory=dict)


class YarnClusterDescriptor:
    """A deployer of one YARN cluster.

    Submission may start a helper JVM on the client. Use this class as a context manager so that the
    JVM is stopped.

    Args:
        configuration: The client's effective configuration.
        preparation: Background work for this deployment (such as uploads) that has already started.
            It is closed with this descriptor.

    Raises:
        ConfigurationError: If Hadoop is not configured, its tools are missing, or the cluster
            options are invalid.
    """

    def __init__(
        self, configuration: Mapping[str, str], *, preparation: Preparation | None = None
    ) -> None:
        self._configuration = Configuration(configuration)
        requested = ClusterSpecification.from_configuration(self._configuration)
        self._options = ApplicationOptions.of(self._configuration)
        self._prepared = preparation or Preparation(configuration)
        self._line = self._prepared.line
        try:
            self._largest_mib = self._prepared.largest_container_mib()
            self.specification = requested.fitted(
                self._largest_mib, self._prepared.container_vcores_max
            )
        except BaseException:
            self.close()
            raise

    def deploy(self, payload: Payload) -> YarnCluster:
        """Deploy the cluster and wait until its JobManager is running.

        Raises:
            NoResourceError: If the cluster does not start in time.
            ClusterError: If YARN or HDFS rejects a request, or the JobManager exits.
        """
        warn_if_missing(self._line.warn)  # the containers run the client's installation
        with tempfile.TemporaryDirectory(prefix="flowyarn-yarn-") as directory:
            shipped = shipped_files(self._configuration, Path(directory))
            self._line.print_line("preparing the environment")
            environment = self._prepared.environment.result()
            self._pad_containers(payload.mode)
            request = self._request(payload, environment, shipped, Path(directory))
            self._warn_about_token_expiry()
            if self._options.unused_keys or self._is_zookeeper_configured:
                self._line.clear()
                print_to_stderr(
                    "warning: high availability on YARN needs no ZooKeeper; "
                    "high-availability.zookeeper.* is not used"
                )
            self._line.print_line("submitting the application")
            # Wait until the submitter is ready. Ctrl-C is still safe here, because no application
            # has been submitted yet.
            self._prepared.driver.started()
            # Defer interrupts during submission. Otherwise an application could be left running
            # before its ID is known.
            with postponed_interrupts(self._report_interrupt) as interrupted:
                application_id = self._prepared.driver.submit(request)
        cluster = YarnCluster(
            self._configuration.to_dict(), application_id, hadoop=self._prepared.hadoop
        )
        try:
            if interrupted.is_set():
                raise KeyboardInterrupt
            self._wait(cluster, payload.mode)
        except BaseException:
            self._roll_back(cluster)
            raise
        finally:
            self._line.clear()
        return cluster

    def close(self) -> None:
        """Stop the background work and the helper JVM for submission. This is idempotent."""
        self._line.clear()
        self._prepared.close()

    def __enter__(self) -> YarnClusterDescriptor:
        return self

    def __exit__(self, *raised: object) -> None:
        self.close()

    # ------------------------------------------------------------------------------------- Helpers

    @property
    def _is_zookeeper_configured(self) -> bool:
        return self._configuration.get(options.HA_TYPE) == "zookeeper"

    @property
    def _shipped_keytab(self) -> str | None:
        """The path of the keytab for the JobManager. A proxied user's JobManager gets none."""
        hadoop = self._prepared.hadoop
        is_shipped = hadoop.kerberos and not proxy_user()
        return self._configuration.get(options.KERBEROS_KEYTAB) if is_shipped else None

    def _view_acl(self) -> Acl | None:
        hadoop = self._prepared.hadoop
        # With Kerberos, only the owner has access by default.
        acl = self._options.view_acl or (Acl() if hadoop.kerberos else None)
        if acl is None or hadoop.real_user is None:
            return acl
        # NodeManagers ignore impersonation, so `flow logs` reads their logs as the real user.
        return replace(acl, users=(*acl.users, hadoop.real_user))

    def _pad_containers(self, mode: str) -> None:
        """Enlarge the containers that would exceed YARN's virtual memory limit, and report it."""
        if check := self._prepared.virtual_memory_check.result():
            self.specification, messages = check.padded(
                self.specification, self._largest_mib, runs_program=mode == APPLICATION
            )
            for message in messages:
                self._line.clear()
                print_to_stderr(message)

    def _container_sizes(self, size_mib: int) -> dict[str, int]:
        check = self._prepared.virtual_memory_check.result()
        # Jobs are rejected or fail because of this limit, so a NodeManager must have reported it.
        limit_mib = check.limit_mib(size_mib) if check and check.is_certain else 0
        return {"memory-mib": size_mib, "virtual-memory-mib": limit_mib}

    def _warn_about_token_expiry(self) -> None:
        """Warn if YARN will be unable to start containers after the initial tokens expire."""
        hadoop = self._prepared.hadoop
        if not hadoop.kerberos or not self._configuration.get(options.KERBEROS_KEYTAB):
            return
        if hadoop.real_user:
            self._line.clear()
            print_to_stderr(
                f"warning: the keytab of {hadoop.real_user} is not shipped to an application of "
                f"{hadoop.user}, so its jobs fail when its delegation tokens expire"
            )
            return
        setting = self._prepared.resource_manager.setting(_NEW_TOKENS) or hadoop.get(_NEW_TOKENS)
        if setting.lower() != "true":
            self._line.clear()
            print_to_stderr(
                "warning: this application will stop getting new containers after some days "
                "(dfs.namenode.delegation.token.max-lifetime), because YARN is not allowed to "
                "fetch new tokens for it. To allow this, an administrator must set "
                f"{_NEW_TOKENS}=true in yarn-site.xml, and hadoop.proxyuser.yarn.hosts and "
                ".groups in the NameNode's core-site.xml (replace yarn with the "
                "ResourceManager's user)"
            )

    def _report_interrupt(self) -> None:
        self._line.print_line(
            "interrupted: waiting for the application ID in order to kill the application"
        )

    def _roll_back(self, cluster: YarnCluster) -> None:
        """Kill the application and delete its files after a failed or interrupted deployment."""
        self._line.clear()
        with suppress(FlowyarnError):
            try:
                self._prepared.resource_manager.kill(cluster.application_id)
            except ClusterUnreachableError:
                print_to_stderr(
                    "warning: the application may still be running, because YARN does not respond; "
                    f"run `yarn application -kill {cluster.application_id}` later"
                )
        with suppress(FlowyarnError):
            cluster.remove_files()

    def _wait(self, cluster: YarnCluster, mode: str) -> None:
        start_up = StartUp(cluster, self._configuration, self.specification, self._line)
        start_up.wait_for_job_manager()
        # Only a session waits for its TaskManagers here. In the other modes, the job's progress
        # line shows that the job is waiting for resources.
        if mode == SESSION:
            missing = start_up.wait_for_task_managers()
            if missing:
                self._line.clear()
                print_to_stderr(f"warning: the session is up, but {missing}")

    def _request(
        self,
        payload: Payload,
        environment: ShippedEnvironment,
        shipped: ShippedFiles,
        directory: Path,
    ) -> ApplicationRequest:
        get = self._configuration.get
        name = get(options.YARN_NAME) or _NAMES[payload.mode]
        self._prepared.hadoop.pack(directory / "hadoop.zip")
        common_files = {
            **environment.files,
            HADOOP_DIRECTORY: str(directory / "hadoop.zip"),
            CONFIGURATION_FILE: _write_file(directory / CONFIGURATION_FILE, self._cluster_conf()),
            SECRET_FILE: _write_file(directory / SECRET_FILE, _new_secret()),
            **shared_kerberos_files(self._configuration, directory),
        }
        hadoop = self._prepared.hadoop
        if hadoop.kerberos and (tokens := [*metastore_tokens(hadoop.user), *hbase_tokens(hadoop)]):
            write_private(directory / SERVICE_TOKENS_FILE, Credentials(tuple(tokens)).to_bytes())
            common_files[SERVICE_TOKENS_FILE] = str(directory / SERVICE_TOKENS_FILE)
        conf = find_config_dir(None)
        if conf is not None and (conf / LOGGING_FILE).is_file():
            common_files[LOGGING_FILE] = str(conf / LOGGING_FILE)
        published = self._prepared.published.result()
        archives = [*environment.files.values(), self._prepared.skein_classes.result()]
        application = {
            "mode": payload.mode,
            "name": name,
            "attached": payload.attached,
            "base-url": self._prepared.base,
            "staging-url": skein_directory(hadoop),
            # The JobManager renews the leases of these archives. Published files do not expire.
            "archives": [url for url in archives if not (published and url in published.urls)],
            "minimum-task-managers": self.specification.minimum_task_managers,
            "job-manager": self._container_sizes(self.specification.job_manager_mib),
            "task-manager": {
                **self._container_sizes(self.specification.task_manager_mib),
                "vcores": self.specification.task_manager_vcores,
                "slots": self.specification.slots,
            },
            "environment": {
                "files": dict(environment.files),
                "command": environment.command,
                "environ": dict(environment.environ),
            },
            "program": dict(payload.program),
        }
        application_path = _write_file(
            directory / APPLICATION_FILE, json.dumps(application, indent=2)
        )
        master = {**common_files, APPLICATION_FILE: application_path, **payload.files}
        master[CLASSES_FILE] = self._prepared.skein_classes.result()
        write_patch(classes(), directory / PATCH_FILE)
        master[PATCH_FILE] = str(directory / PATCH_FILE)
        self._prepared.hadoop.write_site_of_master(directory / "yarn-site.jar")
        # Ship yarn-site.xml in a jar so that it overrides the node's yarn-site.xml. Jars in the
        # container's directory come before the node's configuration on the class path.
        master["yarn-site.jar"] = str(directory / "yarn-site.jar")
        profile = master_profile(self._options.master_variables.get("BASH_ENV"))
        master[PROFILE_FILE] = _write_file(directory / "master.sh", profile)
        retry_timeout = get(options.YARN_HDFS_RETRY_TIMEOUT)
        environ = {
            **environment.environ,
            SHIPPED_VARIABLE: "/".join(shipped.files),
            RETRY_TIMEOUT_VARIABLE: str(math.ceil(retry_timeout.to_seconds())),
        }
        file_systems = get(options.KERBEROS_FILE_SYSTEMS) or []
        if self._prepared.hadoop.kerberos:
            environ[FILE_SYSTEMS_VARIABLE] = ";".join(file_systems)
            if keytab := self._shipped_keytab:
                environ[RENEWED_VARIABLE] = "1"
                master[KEYTAB_FILE] = keytab  # TaskManagers authenticate to Hadoop with tokens
        else:
            environ["HADOOP_USER_NAME"] = self._prepared.hadoop.user
        shipped.check_names(master)
        tags = get(options.YARN_TAGS) or ""
        python = environment.command
        return ApplicationRequest(
            name=name,
            queue=get(options.YARN_QUEUE),
            queue_names=self._prepared.resource_manager.queue_names(),
            user=self._prepared.hadoop.user,
            specification=self.specification,
            files=master | shipped.files,
            task_manager_files=common_files | shipped.files,
            archives=frozenset({*environment.files, HADOOP_DIRECTORY})
            | shipped.archives
            | payload.archives,
            public_urls=published.urls if published and published.is_public else frozenset(),
            master_script=self._master_script(python),
            task_manager_script=task_manager_script(
                f"{python} -m {_TASK_MANAGER} --configDir .", self._prepared.base
            ),
            master_environ={
                **jvm_locale_variables(hadoop.user),
                **self._options.master_variables,
                "BASH_ENV": f"./{PROFILE_FILE}",
            },
            task_manager_environ={
                **self._options.task_manager_variables,
                CLASS_PATH_VARIABLE: hadoop.container_class_path,
            },
            environ=environ,
            tags=frozenset(
                {APPLICATION_TAG, *(part.strip() for part in tags.split(",") if part.strip())}
            ),
            node_label=get(options.YARN_NODE_LABEL) or "",
            task_manager_node_label=get(options.YARN_TASKMANAGER_NODE_LABEL) or "",
            gpus=self._options.gpus,
            max_attempts=self._options.attempts,
            validity_interval_ms=self._options.validity_interval_ms,
            view_acl=self._view_acl(),
            modify_acl=self._options.modify_acl,
            file_systems=tuple(file_systems),
            special=self._special(),
        )

    def _master_script(self, python: str) -> str:
        flag = f"{supervisor.NO_RESTART_FLAG} " if self._options.attempts == 1 else ""
        timeout_s = self._configuration.get(options.HEARTBEAT_TIMEOUT).to_seconds()
        return master_script(
            f"{supervisor.TIMEOUT_VARIABLE}={timeout_s} "
            f"{supervisor.JVM_VARIABLE}=$PPID {python} -m {_SUPERVISOR} "
            f"{flag}-m {_JOB_MANAGER} --configDir ."
        )

    def _special(self) -> dict[str, Any]:
        """Return the configured YARN submission fields that the skein library cannot set.

        The keys are the field names of YARN's REST API. See `ApplicationRequest.special`.
        """
        get = self._configuration.get
        entries: dict[str, Any] = {}
        if application_type := get(options.YARN_TYPE):
            entries["application-type"] = application_type
        if (priority := get(options.YARN_PRIORITY)) >= 0:
            entries["priority"] = priority
        if self._configuration.contains(options.YARN_ATTEMPTS_INTERVAL):
            entries["attempt-failures-validity-interval"] = self._options.validity_interval_ms
        return entries

    def _cluster_conf(self) -> str:
        specification = self.specification
        job_manager_mib = specification.job_manager_mib - specification.job_manager_padding_mib
        task_manager_mib = specification.task_manager_mib - specification.task_manager_padding_mib
        overrides = {
            "jobmanager.memory.process.size": f"{job_manager_mib}m",
            "taskmanager.memory.process.size": f"{task_manager_mib}m",
            "taskmanager.numberOfTaskSlots": str(specification.slots),
            options.YARN_ATTEMPTS.key: str(self._options.attempts),
        }
        if self._shipped_keytab:
            overrides[options.KERBEROS_PRINCIPAL.key] = principal()
        # Remove the high-availability type and the ZooKeeper options. Otherwise the cluster's
        # processes would look for their leader in ZooKeeper, which is not used on YARN.
        unused = {options.HA_TYPE.key, *self._options.unused_keys}
        values = {
            key: text for key, text in self._configuration.to_dict().items() if key not in unused
        }
        return cluster_configuration(Configuration(values), overrides)


def _write_file(path: Path, text: str) -> str:
    path.touch(mode=0o600)
    path.write_text(text, encoding="utf-8")
    return str(path)


def _new_secret() -> str:
    from flowyarn_engine.rpc.auth import new_secret

    return new_secret().hex()
