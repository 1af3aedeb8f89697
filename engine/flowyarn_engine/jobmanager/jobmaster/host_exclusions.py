"""Exclusion of hosts on which a job fails repeatedly, like Spark's `excludeOnFailure`.

An exclusion belongs to one job and is a preference. The job leaves an excluded host at a restart
if it can get slots elsewhere (job_hosts.py), and otherwise stays. The rules are:

- A host is excluded after `failures_max` failures within the window. Another failure on an
  excluded host extends its exclusion.
- A broken data connection counts against both ends, but only one end is excluded. If the other end
  then reaches `failures_max` through other failures, the exclusion moves to that end.
- At most `hosts_max` hosts are excluded, and never all hosts of the cluster. At the limit, a new
  exclusion replaces the oldest. If they all have the same cause, and the job has made no progress
  in between, the failure follows the job, as with a bad record. All exclusions then end, and that
  cause is ignored until the job makes progress or the window has passed.
- An exclusion ends early if the job keeps failing on another host and has nowhere else to go.

This state machine does no I/O and reads no clock, because the events carry timestamps.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from flowyarn_engine.rpc.commands import StartTimer, StopTimer

#: The timer that ends a job's next exclusion has the key (EXCLUSION_TIMER, job ID).
EXCLUSION_TIMER: Final = "exclusion"
#: The minimum time for which spare TaskManagers are retained for a job that still runs on an
#: excluded host (ms). It covers the start of a container. The spares are retained for twice the
#: time between the job's last two failures if that is longer.
SPARE_MS_MIN: Final = 60_000

# ------------------------------------------------------------------------------------- events


class HostsFailed(Struct, frozen=True):
    """The root cause of a restart occurred on one host, or on the connection between two.

    Attributes:
        hosts: The host, or both ends. The end that is easier to leave comes first.
        cause: Identifies the kind of failure, independently of the host and the attempt.
        message: A one-line description of the failure.
        delay_ms: The restart delay, which does not count toward the window or the exclusion.
        detection_ms: The time that such a failure can take to be noticed. It extends the window.
        cluster_hosts: The number of hosts in the cluster, or None if it is unknown.
        progress: The number of checkpoints that the job has completed.
    """

    hosts: tuple[str, ...]
    cause: str
    message: str
    at_ms: int
    delay_ms: int = 0
    detection_ms: int = 0
    cluster_hosts: int | None = None
    progress: int = 0


class ExclusionDue(Struct, frozen=True):
    """The job's exclusion timer fired."""

    at_ms: int


class HostsNeeded(Struct, frozen=True):
    """These excluded hosts have the only slots to which the job can move from a failing host."""

    hosts: tuple[str, ...]
    at_ms: int


# ----------------------------------------------------------------------------------- commands


class Exclusion(Struct, frozen=True):
    """A host that a job avoids.

    Attributes:
        peer: The other end, if the last failure was a broken data connection.
        failures: The number of failures that are attributed to the host.
        cause, message: The last failure, as in `HostsFailed`.
        spare_until_ms: The time until which replacements for the host's slots are requested.
    """

    host: str
    peer: str
    failures: int
    cause: str
    message: str
    since_ms: int
    until_ms: int
    spare_until_ms: int

    @property
    def reason(self) -> str:
        """The reason for the exclusion, in one line."""
        count = f"{self.failures} failure{'' if self.failures == 1 else 's'}"
        place = f"between {self.host} and {self.peer}" if self.peer else f"on {self.host}"
        return f"{count}, the last {place}: {self.message}"


class HostExcluded(Struct, frozen=True):
    """Report that a job has begun to avoid a host."""

    job_id: str
    exclusion: Exclusion


class ExclusionEnded(Struct, frozen=True):
    """Report that a job no longer avoids a host."""

    job_id: str
    host: str
    reason: str


ExclusionCommand = HostExcluded | ExclusionEnded | StartTimer | StopTimer

# ----------------------------------------------------------------------------------- state machine


class ExclusionSettings(Struct, frozen=True):
    """The options `jobmanager.exclude-on-failure.*`. A `hosts_max` of 0 disables exclusions."""

    failures_max: int = 2
    window_ms: int = 600_000
    timeout_ms: int = 3_600_000
    hosts_max: int = 3


class _Failure(Struct, frozen=True):
    """A failure that counts against `host` until `until_ms`."""

    host: str
    at_ms: int
    until_ms: int


class HostExclusions:
    """The state machine that excludes hosts for one job.

    Attributes:
        excluded: The current exclusions by host, oldest first.
    """

    def __init__(self, job_id: str, settings: ExclusionSettings) -> None:
        self.excluded: dict[str, Exclusion] = {}
        self._job_id = job_id
        self._settings = settings
        self._failures: list[_Failure] = []
        #: Cause -> the time until which it is ignored, because it followed the job to every host.
        self._ignored: dict[str, int] = {}
        #: The job's progress at its last failure, and at the last failure on an excluded host.
        self._progress = self._excluded_progress = 0

    def handle(self, event: HostsFailed | HostsNeeded | ExclusionDue) -> list[ExclusionCommand]:
        """Process an event and return the commands that the caller must execute in order."""
        had_exclusions = bool(self.excluded)
        commands = self._expire(event.at_ms)
        if isinstance(event, HostsFailed):
            commands += self._failed(event)
        elif isinstance(event, HostsNeeded):
            needed = [host for host in event.hosts if host in self.excluded]
            commands += self._end(needed, "the job keeps failing and has nowhere else to go")
        key = (EXCLUSION_TIMER, self._job_id)
        if self.excluded:
            commands.append(StartTimer(key, self._next_change_ms(event.at_ms) - event.at_ms))
        elif had_exclusions:
            commands.append(StopTimer(key))
        return commands

    def keeps_failing(self, host: str) -> bool:
        """Return whether a host has failed again since its exclusion."""
        return host in self.excluded and self.excluded[host].failures > self._settings.failures_max

    def _next_change_ms(self, at_ms: int) -> int:
        ends = (ms for e in self.excluded.values() for ms in (e.until_ms, e.spare_until_ms))
        return min(end_ms for end_ms in ends if end_ms > at_ms)

    def _expire(self, at_ms: int) -> list[ExclusionCommand]:
        self._failures = [failure for failure in self._failures if failure.until_ms > at_ms]
        self._ignored = {cause: ms for cause, ms in self._ignored.items() if ms > at_ms}
        expired = [e.host for e in self.excluded.values() if e.until_ms <= at_ms]
        return self._end(expired, "the exclusion expired")

    def _failed(self, event: HostsFailed) -> list[ExclusionCommand]:
        if event.progress != self._progress:
            self._progress, self._ignored = event.progress, {}
        if event.cause in self._ignored:
            return []
        # An excluded end explains a broken connection, so the other end is not suspected.
        suspects = [host for host in event.hosts if host in self.excluded][:1] or event.hosts
        resumes_ms = event.at_ms + event.delay_ms
        until_ms = resumes_ms + self._settings.window_ms + event.detection_ms
        self._failures += [_Failure(host, event.at_ms, until_ms) for host in suspects]
        host = max(suspects, key=lambda suspect: len(self._failure_times(suspect)))
        times = self._failure_times(host)
        gap_ms = times[-1] - times[-2] if len(times) > 1 else event.detection_ms
        exclusion = Exclusion(
            host,
            peer=next((other for other in event.hosts if other != host), ""),
            failures=len(times),
            cause=event.cause,
            message=event.message,
            since_ms=event.at_ms,
            until_ms=resumes_ms + max(1, self._settings.timeout_ms),
            spare_until_ms=resumes_ms + max(SPARE_MS_MIN, 2 * gap_ms),
        )
        if previous := self.excluded.get(host):
            self.excluded[host] = replace(
                exclusion, since_ms=previous.since_ms, failures=previous.failures + 1
            )
            self._excluded_progress = event.progress
            return []
        if len(times) < self._settings.failures_max:
            return []
        return self._exclude(exclusion, self._limit(event.cluster_hosts), until_ms)

    def _failure_times(self, host: str) -> list[int]:
        return [failure.at_ms for failure in self._failures if failure.host == host]

    def _limit(self, cluster_hosts: int | None) -> int:
        hosts_max = self._settings.hosts_max
        return hosts_max if cluster_hosts is None else min(hosts_max, cluster_hosts - 1)

    def _follows_job(self, exclusion: Exclusion) -> bool:
        """Return whether the job has left each excluded host only to fail in the same way."""
        return (
            not exclusion.peer
            and self._progress == self._excluded_progress
            and all(other.cause == exclusion.cause for other in self.excluded.values())
            and any(failure.host in self.excluded for failure in self._failures)
        )

    def _exclude(
        self, exclusion: Exclusion, limit: int, window_end_ms: int
    ) -> list[ExclusionCommand]:
        if limit <= 0:
            return []
        host = exclusion.host
        wrong_ends = [e.host for e in self.excluded.values() if e.peer == host]
        commands = self._end(wrong_ends, f"{host} is the more likely cause")
        surplus = len(self.excluded) + 1 - limit
        if surplus > 0 and self._follows_job(exclusion):
            self._ignored[exclusion.cause] = window_end_ms
            self._failures = []
            return commands + self._end([*self.excluded], "the failure occurs on other hosts too")
        if surplus > 0:
            commands += self._end([*self.excluded][:surplus], f"{host} takes its place")
        self.excluded[host] = exclusion
        self._excluded_progress = self._progress
        return [*commands, HostExcluded(self._job_id, exclusion)]

    def _end(self, hosts: list[str], reason: str) -> list[ExclusionCommand]:
        for host in hosts:
            del self.excluded[host]
        self._failures = [failure for failure in self._failures if failure.host not in hosts]
        return [ExclusionEnded(self._job_id, host, reason) for host in hosts]
