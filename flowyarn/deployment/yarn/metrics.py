"""The metrics of all of a user's YARN applications as one Prometheus target.

Each application has its own address, token and certificate. Prometheus can discover addresses but
not credentials, so this module scrapes the JobManagers and merges their `/metrics` responses.
"""

from __future__ import annotations

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.resource_manager import ApplicationReport, ResourceManager
from flowyarn.deployment.yarn.yarn_cluster import APPLICATION_TAG, YarnCluster, flowyarn_directory
from flowyarn.errors import FlowyarnError
from flowyarn.hadoop.job_records import JobRecords, lost_jobs
from flowyarn.metrics.catalog import DESCRIPTIONS

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

_LIVE_STATES: Final = ("NEW", "NEW_SAVING", "SUBMITTED", "ACCEPTED", "RUNNING")
_SCRAPERS: Final = 16
#: The default timeout for requests to a JobManager. It is shorter than Prometheus' default scrape
#: timeout of 10 seconds.
_TIMEOUT: Final = "5 s"
_ESCAPES: Final = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


class MergedPage:
    """The merged `/metrics` responses of several JobManagers.

    Samples are grouped by metric name, as Prometheus' text format requires.
    """

    def __init__(self) -> None:
        self._comments: dict[str, dict[str, str]] = {}
        self._samples: dict[str, list[str]] = {}

    def add_page(self, text: str, labels: Mapping[str, str]) -> None:
        """Add the `/metrics` page of a JobManager, attaching `labels` to each sample."""
        prefix = _label_text(labels)
        for line in filter(None, text.split("\n")):
            if line.startswith("#"):
                _, kind, name, _ = line.split(" ", 3)
                self._comments.setdefault(name, {}).setdefault(kind, line)
            else:
                name, _, rest = line.partition("{")
                self._samples.setdefault(name, []).append(f"{name}{{{prefix},{rest}")

    def add_gauge(self, name: str, labels: Mapping[str, str], value: int) -> None:
        """Add one sample of the built-in gauge `name`."""
        comments = {"HELP": f"# HELP {name} {DESCRIPTIONS[name]}", "TYPE": f"# TYPE {name} gauge"}
        self._comments.setdefault(name, comments)
        self._samples.setdefault(name, []).append(f"{name}{{{_label_text(labels)}}} {value}")

    def __str__(self) -> str:
        return "".join(
            f"{line}\n"
            for name, samples in self._samples.items()
            for line in (*self._comments.get(name, {}).values(), *samples)
        )


def scrape(configuration: Mapping[str, str]) -> str:
    """Return the metrics of the user's YARN applications in Prometheus' text format.

    Lost jobs, which were still running when their application ended, are reported too.

    Raises:
        FlowyarnError: If YARN or HDFS is unavailable.
    """
    values = {options.CLIENT_TIMEOUT.key: _TIMEOUT, **configuration}
    hadoop = HadoopConfiguration.load(configuration=values)
    yarn = ResourceManager(hadoop)
    reports = yarn.applications(states=_LIVE_STATES, user=hadoop.user, tag=APPLICATION_TAG)

    def fetch(report: ApplicationReport) -> str | None:
        try:
            rest = YarnCluster(values, report.application_id, hadoop=hadoop).read_only_rest()
            return rest.fetch("/metrics").body.decode()
        except FlowyarnError:
            return None

    page = MergedPage()
    with ThreadPoolExecutor(_SCRAPERS) as pool:
        for report, text in zip(reports, pool.map(fetch, reports), strict=True):
            labels = {"application_id": report.application_id, "application_name": report.name}
            is_up = int(text is not None)
            page.add_gauge("flowyarn_application_up", labels, is_up)
            page.add_page(text or "", labels)
    records = JobRecords(flowyarn_directory(Configuration(values), hadoop)).read()
    live = {report.application_id for report in reports}
    for job in lost_jobs(records, lambda app_id: app_id not in live and yarn.has_ended(app_id)):
        labels = {
            "application_id": job.record.application_id,
            "job_id": job.record.job_id,
            "job_name": job.record.name,
        }
        page.add_gauge("flowyarn_job_lost", labels, 1)
        page.add_gauge("flink_jobmanager_job_runningState", labels, 0)
    return str(page)


def _label_text(labels: Mapping[str, str]) -> str:
    return ",".join(f'{name}="{value.translate(_ESCAPES)}"' for name, value in labels.items())
