"""What the configuration says about a TaskManager."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

from msgspec import Struct

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ConfigurationError
from flowyarn.system.user import is_open_to_all
from flowyarn_engine.state.backends import local_directory


class TaskManagerSettings(Struct, frozen=True):
    """Limits and intervals of a TaskManager; the defaults are Flink's where it has them.

    Attributes:
        cancellation_grace_s: task.cancellation.grace: how long functions may take to close.
        registration_timeout_s: taskmanager.registration.timeout.
        registration_backoff_s, registration_backoff_max_s: between two tries to register.
        memory_bytes: what this process and all slots may occupy together; None: what there is.
        data_ports: taskmanager.data.port.
        tmp_dir: where blobs and slots' directories are; None: the system's temporary directory.
    """

    cancellation_grace_s: float = 0.5
    registration_timeout_s: float = 300.0
    registration_backoff_s: float = 0.1
    registration_backoff_max_s: float = 2.0
    memory_bytes: int | None = None
    data_ports: tuple[int, ...] = (0,)
    tmp_dir: str | None = None

    @staticmethod
    def of(configuration: Configuration) -> TaskManagerSettings:
        """What a configuration says."""
        return TaskManagerSettings(
            cancellation_grace_s=configuration.get(options.CANCELLATION_GRACE).to_seconds(),
            registration_timeout_s=configuration.get(
                options.TASKMANAGER_REGISTRATION_TIMEOUT
            ).to_seconds(),
            memory_bytes=configuration.get(options.TASKMANAGER_MEMORY),
            data_ports=tuple(configuration.get(options.TASKMANAGER_DATA_PORT)),
            tmp_dir=local_directory(configuration.to_dict()),
        )

    def ports_of_slot(self, index: int) -> tuple[int, ...]:
        """Return the ports of which a slot takes the first free one."""
        first, *others = self.data_ports
        return self.data_ports if others or not first else (first + index,)

    def make_tmp_dir(self, *, is_alone: bool = False) -> None:
        """Make the configured directory for temporary files, if it is not there yet.

        Args:
            is_alone: no other user's processes see this one's files, as in a pod, whose volumes
                everybody may write.

        Raises:
            ConfigurationError: it cannot be made, nothing can be written there, or everybody could
                put another program in the place of a job's.
        """
        if self.tmp_dir is None:
            return
        try:
            os.makedirs(self.tmp_dir, mode=0o700, exist_ok=True)
            with tempfile.TemporaryFile(dir=self.tmp_dir):
                pass
            is_open = not is_alone and is_open_to_all(Path(self.tmp_dir))
        except OSError as error:
            raise ConfigurationError(
                f"temporary files cannot be written to {self.tmp_dir}",
                detail=error.strerror,
                hint="name another directory: io.tmp.dirs",
            ) from error
        if is_open:
            raise ConfigurationError(
                f"every user of this machine can exchange files in {self.tmp_dir}",
                detail="jobs' programs are kept there while they run",
                hint="let nobody else write there or above (chmod o-w), or as in /tmp (chmod +t)",
            )
