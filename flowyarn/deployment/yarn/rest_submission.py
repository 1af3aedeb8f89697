"""Submits applications over the ResourceManager's REST interface: there is no JVM to wait for.

What skein's driver would do is done here: files are brought to HDFS, and the container of skein's
ApplicationMaster is described. It needs a ResourceManager that believes over REST who one is.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

from flowyarn.deployment.yarn.application_options import Acl
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.resource_manager import ResourceManager
from flowyarn.deployment.yarn.shipped_files import ARCHIVES
from flowyarn.deployment.yarn.skein_client import (
    TASK_MANAGER_SERVICE,
    ApplicationRequest,
    refusal,
    specification,
)
from flowyarn.deployment.yarn.yarn_cluster import skein_directory
from flowyarn.errors import ClusterError
from flowyarn.hadoop.hdfs import filesystem
from flowyarn.hadoop.security.tokens import Token

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

#: The number of files that are uploaded at the same time.
_UPLOADING: Final = 8
#: Placeholders that NodeManagers replace: the directory of a container's logs, and the separator of
#: paths.
_LOGS, _AND = "<LOG_DIR>", "<CPS>"
#: The default of `yarn.application.classpath`.
_CLASS_PATH: Final = ",".join(
    ["{{HADOOP_CONF_DIR}}"]
    + [
        f"{{{{HADOOP_{part.upper()}_HOME}}}}/share/hadoop/{part}/{jars}"
        for part in ("common", "hdfs", "yarn")
        for jars in ("*", "lib/*")
    ]
)


@dataclass(frozen=True)
class Resource:
    """A file as NodeManagers fetch it: they refuse one that has changed since.

    Attributes:
        shared: it is not only of this application.
    """

    url: str
    size: int
    modified_ms: int
    shared: bool = False


class RestSubmitter:
    """Does what SkeinDriver does, see there.

    Args:
        security: the application's key and certificate, which skein's library makes.
        tokens: what the application gets, where there is Kerberos.
    """

    def __init__(
        self,
        hadoop: HadoopConfiguration,
        resource_manager: ResourceManager,
        security: Future[Any],
        tokens: Sequence[Token] = (),
    ) -> None:
        self._hadoop = hadoop
        self._resource_manager = resource_manager
        self._security = security
        self._tokens = tokens

    def started(self) -> None:
        """Wait until skein's library is loaded."""
        self._security.result()

    def submit(self, request: ApplicationRequest) -> str:
        """Submit an application; its id.

        Raises:
            ClusterError: YARN or HDFS refused the application.
        """
        application_id = self._resource_manager.new_application()
        uploads = Uploads(f"{skein_directory(self._hadoop)}/{application_id}")
        try:
            context = self._context(request, application_id, uploads)
            try:
                self._resource_manager.submit(context)
            except ClusterError as error:
                # Drops the URL in front of YARN's message.
                said = (error.detail or error.message).partition(": ")[2]
                raise refusal(said, request) from error
        except BaseException:
            uploads.remove()
            raise
        return application_id

    def close(self) -> None:
        """Nothing is left of it."""

    def _context(
        self, request: ApplicationRequest, application_id: str, uploads: Uploads
    ) -> dict[str, Any]:
        """The application as YARN's REST interface wants it."""
        import skein

        placed = uploads.bring({*request.files.values(), *request.task_manager_files.values()})

        def file(name: str, source: str) -> Any:
            resource_type = "ARCHIVE" if name in request.archives else "FILE"
            return _file(placed[source], resource_type)

        security = self._security.result()
        secrets = {
            ".skein.crt": _file(uploads.write("skein.crt", security.cert_bytes)),
            ".skein.pem": _file(uploads.write("skein.pem", security.key_bytes)),
        }
        described = specification(request, skein.Security(*secrets.values()), file)
        # skein's shutdown hook reports the final status only in the attempt that it takes for the
        # last one. YARN's own limit is in the context.
        described.max_attempts = 1
        service = described.services[TASK_MANAGER_SERVICE]
        script = uploads.write(f"{TASK_MANAGER_SERVICE}.sh", service.script.encode())
        service.files |= {".skein.sh": _file(script), **secrets}
        service.script = f"bash .skein.sh >{_LOGS}/{TASK_MANAGER_SERVICE}.log 2>&1"
        language = {"LANG": os.environ["LANG"]} if "LANG" in os.environ else {}
        service.env = language | service.env
        written = uploads.write("skein.proto", described.to_protobuf().SerializeToString())
        files = {**described.master.files, **secrets, ".skein.proto": _file(written)}
        environ = {
            **language,
            **described.master.env,
            "CLASSPATH": self._class_path(),
            "SKEIN_APPLICATION_ID": application_id,
        }
        return {
            "application-id": application_id,
            "application-name": request.name,
            "application-type": "skein",
            "application-tags": {"tag": sorted(request.tags)},
            "queue": request.queue,
            "max-app-attempts": request.max_attempts,
            "attempt-failures-validity-interval": request.validity_interval_ms,
            "resource": {
                "memory": request.specification.job_manager_mib,
                "vCores": request.specification.job_manager_vcores,
            },
            **({"app-node-label-expression": request.node_label} if request.node_label else {}),
            "am-container-spec": {
                "local-resources": _entries(files, _local_resource),
                "environment": _entries(environ, str),
                # skein deletes the directory that it is given. An ApplicationMaster that fails
                # after YARN has replaced it must not delete the files of the next attempt.
                "commands": {"command": _master_command(f"{uploads.directory}/unused")},
                **self._access(request),
            },
            **request.special,
        }

    def _access(self, request: ApplicationRequest) -> dict[str, Any]:
        """What the application may do, and who may do something with it beside its owner."""
        access = {}
        if request.view_acl or request.modify_acl:
            acls = {"VIEW_APP": request.view_acl, "MODIFY_APP": request.modify_acl}
            access["application-acls"] = _entries(acls, lambda acl: str(acl or Acl()))
        if self._tokens:
            tokens = {token.alias.decode(): token.url_string for token in self._tokens}
            access["credentials"] = {"tokens": _entries(tokens, str)}
        return access

    def _class_path(self) -> str:
        """Of the ApplicationMaster: what it brings along goes first."""
        configured = self._hadoop.get("yarn.application.classpath") or _CLASS_PATH
        return _AND.join(["{{CLASSPATH}}", "./*", *(one.strip() for one in configured.split(","))])


class Uploads:
    """The directory on the cluster's file system from which an application's containers have files.

    The JobManager deletes it when the application ends. After a kill, the next submission does.
    """

    def __init__(self, directory: str) -> None:
        self.directory = directory
        self._files = filesystem(directory)
        self._files.mkdir(directory, permission=0o700)

    def bring(self, sources: Iterable[str]) -> dict[str, Resource]:
        """Upload what is local; what lies on a cluster's file system stays there.

        Args:
            sources: paths, and URLs.
        """
        numbered = list(enumerate(sources))
        with ThreadPoolExecutor(_UPLOADING) as pool:
            brought = pool.map(self._bring, numbered)
            return {source: one for (_, source), one in zip(numbered, brought, strict=True)}

    def _bring(self, numbered: tuple[int, str]) -> Resource:
        number, source = numbered
        if "://" in source and not source.startswith("file:"):
            return _found(filesystem(source), source, shared=True)
        path = Path(source.removeprefix("file://"))
        ending = next((one for one in ARCHIVES if path.name.lower().endswith(one)), "")
        return self.write(f"{number}{ending}", path.read_bytes())

    def write(self, name: str, data: bytes) -> Resource:
        """Make a file."""
        url = f"{self.directory}/{name}"
        with self._files.open(url, "wb") as file:
            file.write(data)
        return _found(self._files, url)

    def remove(self) -> None:
        """Remove all of it."""
        self._files.rm(self.directory, recursive=True)


def _found(files: AbstractFileSystem, url: str, *, shared: bool = False) -> Resource:
    info = files.info(url)
    modified_ms = info.get("modification_time")
    if modified_ms is None:  # other file systems than HDFS have no such entry
        modified_ms = int(files.modified(url).timestamp() * 1000)
    return Resource(url, info["size"], modified_ms, shared)


def _file(resource: Resource, kind: str = "FILE") -> Any:
    """In skein's words."""
    import skein

    return skein.File(
        resource.url,
        type=kind,
        visibility="PRIVATE" if resource.shared else "APPLICATION",
        size=resource.size,
        timestamp=resource.modified_ms,
    )


def _local_resource(file: Any) -> dict[str, Any]:
    """In YARN's words."""
    return {
        "resource": quote(file.source, safe=":/@"),
        "type": str(file.type),
        "visibility": str(file.visibility),
        "size": file.size,
        "timestamp": file.timestamp,
    }


def _entries(values: Mapping[str, Any], write: Callable[[Any], Any]) -> dict[str, Any]:
    return {"entry": [{"key": key, "value": write(value)} for key, value in values.items()]}


def _master_command(directory: str) -> str:
    return (
        "{{JAVA_HOME}}/bin/java -Xmx128M -Dskein.log.level=INFO "
        f"-Dskein.log.directory={_LOGS} com.anaconda.skein.ApplicationMaster {directory} "
        f">{_LOGS}/application.master.log 2>&1"
    )
