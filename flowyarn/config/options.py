"""Definitions of all configuration options, with their types, defaults and descriptions.

Options that also exist in Flink use Flink's keys and units. Unsupported Flink options are listed in
`flink_keys.txt`, so that setting one is an error instead of being ignored (`config/check.py`).

`scripts/generate` generates docs/reference/configuration.md.
"""

from __future__ import annotations

from typing import Any, Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration

_all: dict[str, ConfigOption[Any]] = {}
_section = ""


def _option(
    key: str,
    type: OptionType,
    default: Any,
    description: str,
    *,
    old: tuple[str, ...] = (),
    choices: tuple[str, ...] = (),
    minimum: float | Duration | None = None,
    maximum: float | None = None,
    no_effect: str = "",
) -> ConfigOption[Any]:
    option: ConfigOption[Any] = ConfigOption(
        key, type, default, description, old, choices, minimum, _section, no_effect, maximum
    )
    assert key not in _all, f"{key} is defined twice"
    _all[key] = option
    return option


_STRING, _BOOLEAN, _INTEGER = OptionType.STRING, OptionType.BOOLEAN, OptionType.INTEGER
_DURATION, _MEMORY, _ENUM = OptionType.DURATION, OptionType.MEMORY, OptionType.ENUM
_LIST, _MAP, _FLOAT = OptionType.LIST, OptionType.MAP, OptionType.FLOAT
_PORTS = OptionType.PORTS
_MB = 1 << 20
PORT_MAX = 65535
_ms, _s, _min = Duration.of_millis, Duration.of_seconds, Duration.of_minutes
#: The minimum checkpoint interval and timeout. As in Flink, shorter values are treated as mistakes.
CHECKPOINT_TIME_MIN_MS = 10

# The definitions are formatted by hand, with one block per option.
# fmt: off
# ----------------------------------------------------------------------------------------- Pipeline
_section = "Pipeline"

PARALLELISM_DEFAULT: ConfigOption[int] = _option(
    "parallelism.default", _INTEGER, 1, minimum=1,
    description="Default parallelism of operators. If it is not set, a batch job on a cluster "
    "derives the parallelism of each stage from the size of the stage's input.",
)
MAX_PARALLELISM: ConfigOption[int] = _option(
    "pipeline.max-parallelism", _INTEGER, -1,
    description="Default maximum parallelism (number of key groups) of operators, up to 32768. "
    "-1 derives it from each operator's parallelism, with a minimum of 128.",
)
PIPELINE_NAME: ConfigOption[str | None] = _option(
    "pipeline.name", _STRING, None,
    description="Job name to use if none is passed to `execute()`.",
)
OPERATOR_CHAINING: ConfigOption[bool] = _option(
    "pipeline.operator-chaining.enabled", _BOOLEAN, True, old=("pipeline.operator-chaining",),
    description="Whether to chain operators where possible, so that they run in one task without "
    "a data exchange.",
)
OBJECT_REUSE: ConfigOption[bool] = _option(
    "pipeline.object-reuse", _BOOLEAN, False,
    description="Whether to skip the defensive copies of records and state values. Skipping them "
    "is faster for mutable records (dicts, lists, Rows, objects). Enable this option only if your "
    "functions never modify a record or state value after receiving, emitting or storing it.",
)
AUTO_WATERMARK_INTERVAL: ConfigOption[Duration] = _option(
    "pipeline.auto-watermark-interval", _DURATION, _ms(200),
    description="Interval between calls to periodic watermark generators. 0 disables the calls. "
    "If you do not set this option explicitly, the generators are also called whenever the source "
    "has emitted all available records, which reduces latency.",
)
GLOBAL_JOB_PARAMETERS: ConfigOption[dict[str, str] | None] = _option(
    "pipeline.global-job-parameters", _MAP, None,
    description="User-defined parameters that are displayed with the job and that functions can "
    "read.",
)
AUTO_GENERATE_UIDS: ConfigOption[bool] = _option(
    "pipeline.auto-generate-uids", _BOOLEAN, True,
    description="Whether to generate IDs for operators that have no `uid`, based on their position "
    "in the job graph. Operator IDs map the state in a savepoint to operators. If false, you must "
    "set a `uid` on every operator.",
)
GENERIC_TYPES: ConfigOption[bool] = _option(
    "pipeline.generic-types", _BOOLEAN, True,
    description="Whether operators may emit records of unknown type, which are serialized with "
    "pickle. If false, a job that contains such an operator is rejected.",
)

# ---------------------------------------------------------------------------------------- Execution
_section = "Execution"

RUNTIME_MODE: ConfigOption[str] = _option(
    "execution.runtime-mode", _ENUM, "STREAMING", choices=("STREAMING", "BATCH", "AUTOMATIC"),
    description="Execution mode. STREAMING emits every update of a result, and BATCH emits only "
    "final results. AUTOMATIC selects BATCH if all sources are bounded.",
)
SORTED_INPUTS: ConfigOption[bool] = _option(
    "execution.sorted-inputs.enabled", _BOOLEAN, True,
    description="Whether the input of a keyed operator is sorted by key and then by timestamp in "
    "BATCH mode. If false, records are processed in arrival order and timers fire at the end of "
    "the input. To disable sorting, also set `execution.batch-state-backend.enabled` to false.",
)
SORTED_INPUTS_MEMORY: ConfigOption[int] = _option(
    "execution.sorted-inputs.memory", _MEMORY, 128 * _MB, minimum=1,
    description="Approximate memory that each subtask of a keyed operator uses to sort its input "
    "in BATCH mode. Additional data is spilled to temporary files.",
)
BATCH_STATE_BACKEND: ConfigOption[bool] = _option(
    "execution.batch-state-backend.enabled", _BOOLEAN, True,
    description="Whether a keyed operator in BATCH mode holds the state of only one key at a time. "
    "After the last record of a key, the operator fires the key's timers and discards the key's "
    "state. Requires `execution.sorted-inputs.enabled`.",
)
INTERLEAVE_TIMERS: ConfigOption[bool] = _option(
    "execution.batch.interleave-timers", _BOOLEAN, False,
    description="Whether event-time timers in BATCH mode fire in timestamp order between the "
    "records of their key, as they would in STREAMING mode. If false, all timers of a key fire "
    "after the key's last record, as in Flink.",
)
BATCH_SHUFFLE_MODE: ConfigOption[str | None] = _option(
    "execution.batch-shuffle-mode", _ENUM, None,
    choices=(
        "ALL_EXCHANGES_PIPELINED", "ALL_EXCHANGES_BLOCKING", "ALL_EXCHANGES_HYBRID_FULL",
        "ALL_EXCHANGES_HYBRID_SELECTIVE",
    ),
    description="Data exchange in BATCH mode. With ALL_EXCHANGES_BLOCKING, the job runs in stages "
    "that exchange data through files, needs only one slot, and repeats only lost tasks. With "
    "ALL_EXCHANGES_PIPELINED, all tasks run at the same time. The hybrid modes are treated as "
    "blocking. By default, jobs on a cluster with shared storage use blocking exchanges.",
)
AUTO_PARALLELISM: ConfigOption[bool] = _option(
    "execution.batch.adaptive.auto-parallelism.enabled", _BOOLEAN, True,
    description="Whether a batch job with blocking exchanges derives the parallelism of each stage "
    "from the size of the stage's input. Applies only on a cluster, and only if "
    "`parallelism.default` is not set.",
)
AUTO_PARALLELISM_MIN: ConfigOption[int] = _option(
    "execution.batch.adaptive.auto-parallelism.min-parallelism", _INTEGER, 1, minimum=1,
    maximum=32768, old=("jobmanager.adaptive-batch-scheduler.min-parallelism",),
    description="Lowest derived parallelism of a stage that does not read a source.",
)
AUTO_PARALLELISM_MAX: ConfigOption[int] = _option(
    "execution.batch.adaptive.auto-parallelism.max-parallelism", _INTEGER, 128, minimum=1,
    maximum=32768, old=("jobmanager.adaptive-batch-scheduler.max-parallelism",),
    description="Highest derived parallelism of a stage.",
)
AUTO_PARALLELISM_BYTES: ConfigOption[int] = _option(
    "execution.batch.adaptive.auto-parallelism.avg-data-volume-per-task", _MEMORY, 16 * _MB,
    minimum=1, old=("jobmanager.adaptive-batch-scheduler.avg-data-volume-per-task",),
    description="Input size per task from which the parallelism of a stage is derived. Shuffled "
    "records count with their size before compression, and source files with their stored size.",
)
AUTO_PARALLELISM_SOURCE: ConfigOption[int | None] = _option(
    "execution.batch.adaptive.auto-parallelism.default-source-parallelism", _INTEGER, None,
    minimum=1, maximum=32768,
    old=("jobmanager.adaptive-batch-scheduler.default-source-parallelism",),
    description="Parallelism of a source whose size is unknown, and highest derived parallelism of "
    "other sources. By default, `execution.batch.adaptive.auto-parallelism.max-parallelism` is "
    "used. If neither option is set, a source of unknown size has parallelism 1.",
)
BUFFER_TIMEOUT_ENABLED: ConfigOption[bool] = _option(
    "execution.buffer-timeout.enabled", _BOOLEAN, True,
    description="Whether a task sends a partially filled batch of output records downstream once "
    "`execution.buffer-timeout.interval` has elapsed. This option does not change how long "
    "sources buffer the records that they read.",
)
BUFFER_TIMEOUT: ConfigOption[Duration] = _option(
    "execution.buffer-timeout.interval", _DURATION, _ms(100), old=("execution.buffer-timeout",),
    description="Maximum time for which records are buffered to form larger batches, which saves "
    "CPU time. Under light load, records wait this long only in unbounded sources, and downstream "
    "tasks usually forward them within a few milliseconds. Under heavy load, each task can buffer "
    "its output for this long. An idle job processes a new record immediately. 0 disables "
    "buffering. If this option is not set, an exchange with more than 64 consumers buffers for up "
    "to 500 ms.",
)
SINK_COMMIT_INTERVAL: ConfigOption[Duration] = _option(
    "sink.commit-interval", _DURATION, _min(1),
    description="Interval at which exactly-once sinks, such as the file sink, commit their output "
    "if the stream is unbounded and checkpointing is disabled. With checkpointing, these sinks "
    "commit when a checkpoint completes.",
)
VECTORIZATION: ConfigOption[bool] = _option(
    "python.vectorization.enabled", _BOOLEAN, True,
    description="Whether to run simple `map`, `filter` and `reduce` functions on whole columns of "
    "a batch instead of once per record. This applies to functions without side effects, such as "
    "`lambda r: (r[0], r[1] * 1.8 + 32)`, if their input is in columnar format. The results are "
    "the same either way.",
)

# ------------------------------------------------------------------------------- Restart strategies
_section = "Restart strategies"

RESTART_STRATEGY: ConfigOption[str | None] = _option(
    "restart-strategy.type", _STRING, None,
    old=("restart-strategy",),
    choices=("none", "off", "disable", "fixed-delay", "failure-rate", "exponential-delay"),
    description="Restart strategy for failed jobs. By default, a job with checkpointing uses "
    "`exponential-delay`, and a job without checkpointing is not restarted. A restarted job "
    "resumes from its latest checkpoint, or from the beginning if it has none. The job's setting "
    "overrides the cluster's setting.",
)
FAILOVER_STRATEGY: ConfigOption[str] = _option(
    "jobmanager.execution.failover-strategy", _STRING, "region", choices=("region", "full"),
    description="Selects the tasks to restart after a task fails. `full` restarts the whole job. "
    "`region` restarts only the failover region, which consists of the tasks that are connected to "
    "the failed task by data exchanges. If a job uses keyed streams or two-phase commit sinks, the "
    "whole job is one region. The job's setting overrides the cluster's setting.",
)
RESTART_ATTEMPTS: ConfigOption[int] = _option(
    "restart-strategy.fixed-delay.attempts", _INTEGER, 1, minimum=0,
    description="Number of times that `fixed-delay` restarts a job before the job fails.",
)
RESTART_DELAY: ConfigOption[Duration] = _option(
    "restart-strategy.fixed-delay.delay", _DURATION, _s(1),
    description="Delay before each restart with `fixed-delay`.",
)
RESTART_RATE_FAILURES: ConfigOption[int] = _option(
    "restart-strategy.failure-rate.max-failures-per-interval", _INTEGER, 1, minimum=0,
    description="Maximum number of failures per interval after which `failure-rate` still restarts "
    "a job. With more failures, the job fails.",
)
RESTART_RATE_INTERVAL: ConfigOption[Duration] = _option(
    "restart-strategy.failure-rate.failure-rate-interval", _DURATION, _min(1),
    description="The interval in which `failure-rate` counts failures.",
)
RESTART_RATE_DELAY: ConfigOption[Duration] = _option(
    "restart-strategy.failure-rate.delay", _DURATION, _s(1),
    description="Delay before each restart with `failure-rate`.",
)

# --------------------------------------------------------------- Exponential delay restart strategy
_section = "Exponential delay restart strategy"

RESTART_BACKOFF: ConfigOption[Duration] = _option(
    "restart-strategy.exponential-delay.initial-backoff", _DURATION, _s(1),
    description="Delay before the first restart with `exponential-delay`.",
)
RESTART_BACKOFF_MAX: ConfigOption[Duration] = _option(
    "restart-strategy.exponential-delay.max-backoff", _DURATION, _min(1),
    description="Maximum delay before a restart with `exponential-delay`.",
)
RESTART_BACKOFF_MULTIPLIER: ConfigOption[float] = _option(
    "restart-strategy.exponential-delay.backoff-multiplier", _FLOAT, 1.5, minimum=1,
    description="Factor by which `exponential-delay` increases the delay after each restart.",
)
RESTART_BACKOFF_RESET: ConfigOption[Duration] = _option(
    "restart-strategy.exponential-delay.reset-backoff-threshold", _DURATION, Duration.of_hours(1),
    description="Time without a failure after which `exponential-delay` resets its delay and its "
    "attempt count.",
)
RESTART_JITTER: ConfigOption[float] = _option(
    "restart-strategy.exponential-delay.jitter-factor", _FLOAT, 0.1, minimum=0, maximum=1,
    description="Random variation of each `exponential-delay` delay, as a fraction of the delay. "
    "It prevents jobs from all restarting at the same time.",
)
RESTART_BACKOFF_ATTEMPTS: ConfigOption[int | None] = _option(
    "restart-strategy.exponential-delay.attempts-before-reset-backoff", _INTEGER, None, minimum=0,
    description="Number of consecutive times that `exponential-delay` restarts a job before the "
    "job fails. Unlimited by default.",
)

# -------------------------------------------------------------------------- Excluding failing hosts
_section = "Excluding failing hosts"

EXCLUDE_ENABLED: ConfigOption[bool] = _option(
    "jobmanager.exclude-on-failure.enabled", _BOOLEAN, True,
    description="Whether a job excludes a host on which its tasks or network connections fail "
    "repeatedly, and restarts on other hosts. If no other host has slots for the job, the job "
    "keeps using the failing host. For all `jobmanager.exclude-on-failure` options, the job's "
    "setting overrides the cluster's setting.",
)
EXCLUDE_FAILURES: ConfigOption[int] = _option(
    "jobmanager.exclude-on-failure.max-failures-per-host", _INTEGER, 2, minimum=1,
    description="Number of failures on a host, within `jobmanager.exclude-on-failure.window`, "
    "after which a job excludes the host.",
)
EXCLUDE_WINDOW: ConfigOption[Duration] = _option(
    "jobmanager.exclude-on-failure.window", _DURATION, _min(10),
    description="Time window in which failures on a host are counted toward excluding the host. "
    "To allow for the time needed to detect the next failure, flowyarn extends the window by the "
    "restart delay plus twice `heartbeat.timeout`. After a checkpoint failure, flowyarn also adds "
    "the time that the job can take to exceed its tolerable number of failed checkpoints again.",
)
EXCLUDE_TIMEOUT: ConfigOption[Duration] = _option(
    "jobmanager.exclude-on-failure.timeout", _DURATION, _min(60),
    description="Time for which a job avoids an excluded host, counted from the restart after the "
    "last failure on that host.",
)
EXCLUDE_HOSTS_MAX: ConfigOption[int] = _option(
    "jobmanager.exclude-on-failure.max-hosts", _INTEGER, 3, minimum=1,
    description="Maximum number of hosts that a job excludes at the same time. A job never "
    "excludes all hosts of its cluster.",
)

# ----------------------------------------------------------------------------------- State backends
_section = "State backends"

#: The values of `state.backend.type` that select the RocksDB state backend.
ROCKSDB_BACKENDS = ("rocksdb", "forst")
STATE_BACKEND: ConfigOption[str] = _option(
    "state.backend.type", _STRING, "hashmap", old=("state.backend",),
    choices=("hashmap", *ROCKSDB_BACKENDS),
    description="State backend for keyed state. `hashmap` stores state in memory, and `rocksdb` "
    "stores it on local disk. Flink 2's `forst` selects `rocksdb`.",
)
ROCKSDB_MEMORY: ConfigOption[int] = _option(
    "state.backend.rocksdb.memory.fixed-per-slot", _MEMORY, 128 * _MB, minimum=8 * _MB,
    description="Memory for the block cache and write buffers of all RocksDB databases in a slot. "
    "flowyarn also caches deserialized state values as Python objects, which takes up to 25% of "
    "this size in addition.",
)
ROCKSDB_WRITE_BUFFER_RATIO: ConfigOption[float] = _option(
    "state.backend.rocksdb.memory.write-buffer-ratio", _FLOAT, 0.5,
    description="Maximum fraction of RocksDB's memory that write buffers may use.",
)
ROCKSDB_LOCAL_DIR: ConfigOption[str | None] = _option(
    "state.backend.rocksdb.localdir", _STRING, None,
    description="Comma-separated local directories for RocksDB files, assigned to databases "
    "round-robin and created if missing. Defaults to the slot's working directory. "
    "The files are deleted when the job ends.",
)
ROCKSDB_COMPACTION_PERIOD: ConfigOption[Duration] = _option(
    "state.backend.rocksdb.compaction.filter.periodic-compaction-time", _DURATION,
    Duration.of_days(30),
    description="Maximum interval at which a RocksDB database is scanned for expired state and "
    "compacted, if it has changed. A database with many deleted entries is compacted earlier. 0 "
    "disables the maximum.",
)

# ------------------------------------------------------------------------------------ Checkpointing
_section = "Checkpointing"

CHECKPOINT_INTERVAL: ConfigOption[Duration | None] = _option(
    "execution.checkpointing.interval", _DURATION, None, minimum=_ms(CHECKPOINT_TIME_MIN_MS),
    description="Interval between checkpoints. If not set, checkpointing is disabled. A job with "
    "checkpointing is restarted after failures (`restart-strategy.type`).",
)
CHECKPOINT_MODE: ConfigOption[str] = _option(
    "execution.checkpointing.mode", _ENUM, "EXACTLY_ONCE",
    choices=("EXACTLY_ONCE", "AT_LEAST_ONCE"),
    description="Consistency guarantee for state after a failure. EXACTLY_ONCE aligns checkpoint "
    "barriers. AT_LEAST_ONCE skips the alignment, so a record can affect the state twice after a "
    "recovery.",
)
CHECKPOINT_TIMEOUT: ConfigOption[Duration] = _option(
    "execution.checkpointing.timeout", _DURATION, _min(10), minimum=_ms(CHECKPOINT_TIME_MIN_MS),
    description="Time after which an incomplete checkpoint is aborted.",
)
CHECKPOINT_MIN_PAUSE: ConfigOption[Duration] = _option(
    "execution.checkpointing.min-pause", _DURATION, _ms(0),
    description="Minimum pause between the end of a checkpoint and the start of the next "
    "checkpoint.",
)
CHECKPOINT_FAILURES: ConfigOption[int] = _option(
    "execution.checkpointing.tolerable-failed-checkpoints", _INTEGER, 0, minimum=0,
    description="Number of consecutive checkpoint failures to tolerate before the job fails.",
)
CHECKPOINTS_RETAINED: ConfigOption[int] = _option(
    "execution.checkpointing.num-retained", _INTEGER, 1, minimum=1,
    old=("state.checkpoints.num-retained",),
    description="Number of completed checkpoints to retain.",
)
CHECKPOINTS_INCREMENTAL: ConfigOption[bool] = _option(
    "execution.checkpointing.incremental", _BOOLEAN, True, old=("state.backend.incremental",),
    description="Whether checkpoints of the `rocksdb` state backend are incremental. An "
    "incremental checkpoint uploads only the RocksDB files that earlier checkpoints do not "
    "contain. Without a checkpoint directory that the TaskManagers can access, checkpoints are "
    "not incremental. Savepoints always contain the full state.",
)
LOCAL_RECOVERY: ConfigOption[bool] = _option(
    "execution.state-recovery.from-local", _BOOLEAN, True, old=("state.backend.local-recovery",),
    description="Whether TaskManagers keep a local copy of the latest checkpoint's files, so that "
    "a restarted subtask downloads only the files that its TaskManager lacks.",
)
CHECKPOINT_RETENTION: ConfigOption[str | None] = _option(
    "execution.checkpointing.externalized-checkpoint-retention", _ENUM, None,
    choices=("DELETE_ON_CANCELLATION", "RETAIN_ON_CANCELLATION", "NO_EXTERNALIZED_CHECKPOINTS"),
    description="Whether a job's latest checkpoints are retained after the job ends. A canceled "
    "job retains them only with RETAIN_ON_CANCELLATION. A failed job retains them unless "
    "NO_EXTERNALIZED_CHECKPOINTS is set. A suspended job (for example, one whose cluster was shut "
    "down) always retains them.",
)

# ------------------------------------------------------------------------------- Checkpoint storage
_section = "Checkpoint storage"

CHECKPOINT_DIR: ConfigOption[str | None] = _option(
    "execution.checkpointing.dir", _STRING, None,
    old=("state.checkpoints.dir", "state.backend.fs.checkpointdir"),
    description="Checkpoint directory, as a path or URL (such as hdfs:// or s3://) that all "
    "machines can access. On YARN, the default is `.flowyarn/checkpoints` in the user's HDFS home "
    "directory. A standalone cluster on one machine defaults to a directory under "
    "`~/.flowyarn/jobs`, and a job that runs without a cluster defaults to a temporary directory. "
    "Other clusters have no default directory and store checkpoints on the JobManager, which "
    "limits the state to 5 MiB per task.",
)
SAVEPOINT_DIR: ConfigOption[str | None] = _option(
    "execution.checkpointing.savepoint-dir", _STRING, None,
    old=("state.savepoints.dir", "savepoints.state.backend.fs.dir"),
    description="Default savepoint directory, as a path or URL that the JobManager can access. "
    "On YARN, it defaults to `.flowyarn/savepoints` in the user's HDFS home "
    "directory.",
)
CHECKPOINT_STORAGE: ConfigOption[str | None] = _option(
    "execution.checkpointing.storage", _STRING, None, old=("state.checkpoint-storage",),
    choices=("filesystem", "jobmanager"),
    description="Location of checkpoint data. With `filesystem`, tasks write their state to the "
    "checkpoint directory. With `jobmanager`, tasks send their state to the JobManager, up to the "
    "size in `execution.checkpointing.jobmanager-max-state-size`.",
)
CHECKPOINT_JOBMANAGER_BYTES: ConfigOption[int] = _option(
    "execution.checkpointing.jobmanager-max-state-size", _MEMORY, 5 * _MB, minimum=1,
    description="Maximum state size per task if checkpoints are stored on the JobManager. Larger "
    "state fails the checkpoint. The value is capped at 32 MiB.",
)
CHECKPOINT_INLINE_BYTES: ConfigOption[int] = _option(
    "execution.checkpointing.data-inline-threshold", _MEMORY, 20 * 1024, minimum=0, maximum=_MB,
    old=("state.storage.fs.memory-threshold", "state.backend.fs.memory-threshold"),
    description="Task state up to this size is stored in the checkpoint metadata instead of a "
    "separate file.",
)
CHECKPOINT_PERMISSIONS: ConfigOption[str] = _option(
    "execution.checkpointing.permissions", _ENUM, "700", choices=("700", "750", "755", "770"),
    description="Octal permissions of the directories that contain a job's checkpoints, savepoints "
    "and dead-letter queue. The files in these directories get the same read permissions. Object "
    "stores such as S3 ignore this option.",
)
CHECKPOINTS_LEFT_MAX: ConfigOption[int] = _option(
    "execution.checkpointing.default-dir.max-size", _MEMORY, 10 << 30, minimum=0,
    description="Maximum total size of the retained checkpoints of terminated jobs in the default "
    "checkpoint directory on the local disk. Above this size, the oldest checkpoints are deleted. "
    "The limit does not apply if `execution.checkpointing.dir` is set.",
)

# ----------------------------------------------------------------------------------- State recovery
_section = "State recovery"

RECOVERY_PATH: ConfigOption[str | None] = _option(
    "execution.state-recovery.path", _STRING, None, old=("execution.savepoint.path",),
    description="Path of the savepoint or checkpoint to restore a job from (`flow run -s`). If the "
    "path is the directory that contains all checkpoints of a job, the latest checkpoint is used.",
)
LOST_JOB: ConfigOption[str] = _option(
    "execution.state-recovery.lost-job", _ENUM, "refuse", choices=("refuse", "resume", "ignore"),
    description="Action to take when you submit a job that has the same name as a lost job. A lost "
    "job is a job that was still running when its YARN application ended. `refuse` rejects the "
    "submission, `resume` restores the lost job's latest checkpoint, and `ignore` starts the new "
    "job with empty state.",
)
DEAD_LETTER_PATH: ConfigOption[str | None] = _option(
    "execution.state-recovery.dead-letter-path", _STRING, None,
    description="Directory of an earlier job's dead-letter queue, which contains the records on "
    "which a user function raised an exception. A job that is restored from the earlier job's "
    "savepoint processes these records again. `flow run --reprocess-dead-letters JOB` sets this "
    "option.",
)
IGNORE_UNCLAIMED_STATE: ConfigOption[bool] = _option(
    "execution.state-recovery.ignore-unclaimed-state", _BOOLEAN, False,
    old=("execution.savepoint.ignore-unclaimed-state",),
    description="Whether to skip the state of operators that were removed from the program when "
    "restoring a job (`-n`).",
)
ALLOW_CHANGED_FILTERS: ConfigOption[bool] = _option(
    "execution.state-recovery.allow-changed-filters", _BOOLEAN, False,
    description="Whether a SQL job may be restored after you changed a filter on an updating "
    "table, such as a HAVING clause (`--allowChangedFilters`). The new filter can drop the "
    "retraction of a row that the old filter accepted, so results can stay wrong permanently. "
    "`flow apply` also requires this option if you changed a filter on an insert-only table.",
)
ALLOW_UNMATCHED_RETRACTIONS: ConfigOption[bool] = _option(
    "execution.state-recovery.allow-unmatched-retractions", _BOOLEAN, False,
    description="Whether a restored SQL job may contain an operator that starts with empty state "
    "but consumes the updates of a restored operator. An example is a new aggregation over the "
    "result of an existing GROUP BY. The new operator receives retractions of rows that it has "
    "never seen, so its results can stay wrong permanently.",
)
ASSUME_UNCHANGED_QUERIES: ConfigOption[bool] = _option(
    "execution.state-recovery.assume-unchanged-queries", _BOOLEAN, False,
    description="Whether a restore on another minor version of Python assumes that the job's SQL "
    "queries are unchanged. State that depends on a lambda needs this option, because it is "
    "identified by the lambda's bytecode. If a query has changed, its results can be wrong. The "
    "option has no effect if the same minor version wrote the savepoint.",
)
RESNAPSHOT: ConfigOption[bool] = _option(
    "execution.resnapshot", _BOOLEAN, False,
    description="Whether to rebuild the job's Iceberg and Delta upsert tables from a new snapshot "
    "of its CDC sources (`--resnapshot`). The job starts with empty state, and replaces the "
    "contents of each sink table in one commit. If the replication slot of a Postgres CDC source "
    "already exists and is inactive, the job recreates the slot.",
)
SKIP_LOST_INPUT: ConfigOption[bool] = _option(
    "execution.skip-lost-input", _BOOLEAN, False,
    description="Whether a source continues with the earliest available data if its unread input "
    "was deleted, or if its topic, table or file was replaced. The job keeps all other state, logs "
    "a warning and counts the loss in the metric `numLostInputsSkipped`. By default, the job fails "
    "without a restart. CDC sources always fail.",
)
CLAIM_MODE: ConfigOption[str] = _option(
    "execution.state-recovery.claim-mode", _ENUM, "NO_CLAIM", choices=("NO_CLAIM",),
    old=("execution.savepoint-restore-mode",),
    no_effect="flowyarn never modifies the checkpoint that a job is restored from",
    description="Ownership of the checkpoint that a job is restored from (`-cm`).",
)

# ------------------------------------------------------------------ Dead-letter queue and debugging
_section = "Dead-letter queue and debugging"

DEAD_LETTER_MAX_RECORDS: ConfigOption[int] = _option(
    "task.dead-letter.max-records", _INTEGER, 0, minimum=0,
    description="Maximum number of records that each subtask may send to the dead-letter queue. If "
    "a user function raises an exception, the record is stored in this queue and the job "
    "continues. Once the limit is reached, the next exception fails the job, so 0 disables the "
    "queue. Applies to `map`, `filter`, `flat_map` and process functions, including their timers. "
    "Use `flow debug` to inspect the records.",
)
DEAD_LETTER_DIR: ConfigOption[str | None] = _option(
    "task.dead-letter.dir", _STRING, None, old=("task.failed-records.dir",),
    description="Directory of the dead-letter queue, as a path or URL that all machines can "
    "access. flowyarn never deletes the records in it. Defaults to the subdirectory `dead-letters` "
    "of `execution.checkpointing.dir` or `high-availability.storageDir`. If neither is set, the "
    "default is `.flowyarn/dead-letters` in the user's home directory, which is on HDFS for a YARN "
    "cluster. Other clusters that span several machines require an explicit directory.",
)
KEEP_FAILED_CALLS: ConfigOption[bool] = _option(
    "task.failed-calls.capture.enabled", _BOOLEAN, True,
    description="Whether to save the input of a user function that raises an exception, so that "
    "`flow debug` can reproduce the failure. The saved data contains the record, the state and "
    "timers of the record's key, and the program. On local disks and HDFS, only the user who "
    "started the cluster can read the data.",
)

# ------------------------------------------------------------------------------------ Reactive mode
_section = "Reactive mode"

SCHEDULER_MODE: ConfigOption[str | None] = _option(
    "scheduler-mode", _ENUM, None, choices=("REACTIVE",),
    description="With REACTIVE, a job uses all available slots regardless of its initial "
    "parallelism, and is rescaled when TaskManagers are added or removed.",
)
SCALING_INTERVAL_MIN: ConfigOption[Duration] = _option(
    "jobmanager.adaptive-scheduler.scaling-interval.min", _DURATION, _s(30),
    description="Minimum time between two rescales of a running job in REACTIVE mode.",
)

# --------------------------------------------------------------------------------------- Autoscaler
_section = "Autoscaler"

AUTOSCALER_ENABLED: ConfigOption[bool] = _option(
    "job.autoscaler.enabled", _BOOLEAN, False,
    description="Whether to enable the autoscaler, which adjusts a job's parallelism to its load. "
    "Requires checkpointing.",
)
AUTOSCALER_WINDOW: ConfigOption[Duration] = _option(
    "job.autoscaler.metrics.window", _DURATION, _min(15),
    description="Time window over which the autoscaler measures the load.",
)
AUTOSCALER_STABILIZATION: ConfigOption[Duration] = _option(
    "job.autoscaler.stabilization.interval", _DURATION, _min(5),
    description="Time after each start or restart during which the autoscaler does not measure "
    "the load.",
)
AUTOSCALER_TARGET: ConfigOption[float] = _option(
    "job.autoscaler.target.utilization", _FLOAT, 0.7, minimum=0.05, maximum=1,
    description="Utilization that the autoscaler aims for. Utilization is the fraction of time "
    "that the job's busiest subtask spends processing records.",
)
AUTOSCALER_BOUNDARY: ConfigOption[float] = _option(
    "job.autoscaler.target.utilization.boundary", _FLOAT, 0.3, minimum=0, maximum=1,
    description="Maximum deviation from the target utilization before the job is rescaled.",
)
AUTOSCALER_MIN: ConfigOption[int] = _option(
    "job.autoscaler.vertex.min-parallelism", _INTEGER, 1, minimum=1,
    description="Minimum parallelism that the autoscaler sets.",
)
AUTOSCALER_MAX: ConfigOption[int] = _option(
    "job.autoscaler.vertex.max-parallelism", _INTEGER, 200, minimum=1,
    description="Maximum parallelism that the autoscaler sets. On YARN, up to this many slots "
    "are requested.",
)
AUTOSCALER_GRACE: ConfigOption[Duration] = _option(
    "job.autoscaler.scale-up.grace-period", _DURATION, Duration.of_hours(1),
    description="Time after a scale-up during which the job is not scaled down. If the cluster "
    "could not provide the slots for a scale-up, the autoscaler also waits this long before it "
    "tries to scale up again.",
)
AUTOSCALER_UP_MAX: ConfigOption[float] = _option(
    "job.autoscaler.scale-up.max-factor", _FLOAT, 1.0, minimum=0.01,
    description="Maximum increase in a single scale-up, as a fraction of the current parallelism. "
    "With 1.0, the parallelism can at most double.",
)
AUTOSCALER_DOWN_MAX: ConfigOption[float] = _option(
    "job.autoscaler.scale-down.max-factor", _FLOAT, 0.6, minimum=0.01, maximum=1,
    description="Maximum decrease in a single scale-down, as a fraction of the parallelism.",
)
AUTOSCALER_CATCH_UP: ConfigOption[Duration] = _option(
    "job.autoscaler.catch-up.duration", _DURATION, _min(30),
    description="Time within which a job should catch up with its backlog of unread Kafka records. "
    "The autoscaler adds capacity to meet this target. With 0, the autoscaler ignores the backlog.",
)

# ---------------------------------------------------------------------------------- Submitting jobs
_section = "Submitting jobs"

TARGET: ConfigOption[str | None] = _option(
    "execution.target", _STRING, None,
    description="Deployment target (`-t`). `local` runs the job in the program's process. `remote` "
    "submits the job to the cluster at `rest.address`. `yarn-session` submits the job to the YARN "
    "application in `yarn.application.id`. `yarn-per-job` and `yarn-application` start a dedicated "
    "cluster on YARN.",
)
ATTACHED: ConfigOption[bool] = _option(
    "execution.attached", _BOOLEAN, False,
    description="Whether `execute()` waits for the job to finish. `flow run` ignores the default "
    "value and waits, unless you pass `-d` or explicitly set this option to false. For a job that "
    "runs in the program's own process, this option has no effect.",
)
SHUTDOWN_ON_ATTACHED_EXIT: ConfigOption[bool] = _option(
    "execution.shutdown-on-attached-exit", _BOOLEAN, False,
    description="Whether to shut down a job when the attached client that submitted it exits "
    "(`-sae`).",
)
WAIT_FOR_ALL_JOBS: ConfigOption[bool] = _option(
    "execution.wait-for-all-jobs", _BOOLEAN, False,
    description="Whether `flow run` also waits for the jobs that the program leaves running on a "
    "cluster, such as those of INSERT statements, and fails if one of them fails.",
)
CLIENT_TIMEOUT: ConfigOption[Duration] = _option(
    "client.timeout", _DURATION, _min(1), old=("akka.client.timeout",),
    description="Time that a client waits for a response from the cluster.",
)
CLIENT_HEARTBEAT_INTERVAL: ConfigOption[Duration] = _option(
    "client.heartbeat.interval", _DURATION, _s(30),
    description="Interval at which a client sends heartbeats to the JobManager. A client sends "
    "heartbeats only if its job must end when the client exits. This applies to queries that "
    "return rows to the client, and to jobs with `execution.shutdown-on-attached-exit`.",
)
CLIENT_HEARTBEAT_TIMEOUT: ConfigOption[Duration] = _option(
    "client.heartbeat.timeout", _DURATION, _min(3),
    description="Time without a client heartbeat after which the JobManager considers the client "
    "dead and stops the client's job with the status SUSPENDED. Set this option in the "
    "JobManager's configuration.",
)

# ------------------------------------------------------------------------------------------- Python
_section = "Python"

PYTHON_EXECUTABLE: ConfigOption[str | None] = _option(
    "python.executable", _STRING, None,
    description="Python interpreter that runs the job's tasks (`-pyexec`). Defaults to the "
    "cluster's interpreter.",
)
PYTHON_CLIENT_EXECUTABLE: ConfigOption[str | None] = _option(
    "python.client.executable", _STRING, None,
    description="Python interpreter that runs the client program (`-pyclientexec`). Defaults to "
    "the interpreter of the `flow` command.",
)
PYTHON_FILES: ConfigOption[str | None] = _option(
    "python.files", _STRING, None,
    description="Comma-separated files and directories to add to the Python path of tasks "
    "(`-pyfs`).",
)
PYTHON_ARCHIVES: ConfigOption[str | None] = _option(
    "python.archives", _STRING, None,
    description="Archives to extract for the tasks (`-pyarch`), such as "
    "`a.zip,b.tar.gz#directory`.",
)
PYTHON_REQUIREMENTS: ConfigOption[str | None] = _option(
    "python.requirements", _STRING, None,
    description="Path of a requirements.txt for the tasks (`-pyreq`). Append `#directory` to "
    "specify a directory of downloaded packages.",
)
PYTHON_PATH: ConfigOption[str | None] = _option(
    "python.pythonpath", _STRING, None,
    description="Colon-separated entries to add to the Python path of tasks (`-pypath`).",
)

# ----------------------------------------------------------------------------------- SQL and tables
_section = "SQL and tables"

TABLE_TIME_ZONE: ConfigOption[str] = _option(
    "table.local-time-zone", _STRING, "default",
    description="Session time zone, such as `Europe/Berlin` or `UTC`. It determines day "
    "boundaries and how TIMESTAMP_LTZ values are displayed. `default` is the time "
    "zone of the machine that submits the query.",
)
TABLE_PARALLELISM: ConfigOption[int] = _option(
    "table.exec.resource.default-parallelism", _INTEGER, -1,
    description="Parallelism of the jobs that queries and INSERT statements start. -1 uses "
    "`parallelism.default`.",
)
TABLE_DIALECT: ConfigOption[str] = _option(
    "table.sql-dialect", _ENUM, "DEFAULT", choices=("DEFAULT", "HIVE"),
    description="SQL dialect of the following statements. HIVE accepts Hive's DDL, and the queries "
    "that mean the same in Hive and in Flink.",
)
TABLE_NOT_NULL: ConfigOption[str] = _option(
    "table.exec.sink.not-null-enforcer", _ENUM, "ERROR", choices=("ERROR", "DROP"),
    description="Handling of rows that have NULL in a NOT NULL column. ERROR fails the job, and "
    "DROP discards the rows.",
)
TABLE_REQUIRE_ON_CONFLICT: ConfigOption[bool] = _option(
    "table.exec.sink.require-on-conflict", _BOOLEAN, False,
    description="Whether a streaming INSERT needs an ON CONFLICT clause if several rows of its "
    "query can have the same primary key. Flink 2.3 enables this option by default.",
)
TABLE_STATE_TTL: ConfigOption[Duration] = _option(
    "table.exec.state.ttl", _DURATION, _ms(0),
    description="Time for which queries retain idle state. Expired state is removed, which can "
    "change the results of aggregations and joins. Windows are not affected. 0 retains state "
    "indefinitely.",
)
TABLE_IDLE_TIMEOUT: ConfigOption[Duration] = _option(
    "table.exec.source.idle-timeout", _DURATION, _ms(0),
    description="Time without rows after which a source is marked as idle and no longer holds "
    "back the watermark. 0 disables the timeout.",
)
TABLE_CDC_DUPLICATES: ConfigOption[bool] = _option(
    "table.exec.source.cdc-events-duplicate", _BOOLEAN, False,
    description="Whether changelog sources can deliver a change event more than once. If true, "
    "queries deduplicate the events by storing the latest row of each key, and each changelog "
    "source must have a primary key.",
)
LOOKUP_TIMEOUT: ConfigOption[Duration] = _option(
    "table.exec.async-lookup.timeout", _DURATION, _ms(180_000),
    description="Time limit per row of a lookup join, including retries. The job fails if the "
    "limit is exceeded. 0 disables the timeout.",
)
PREDICT_CAPACITY: ConfigOption[int] = _option(
    "table.exec.async-ml-predict.max-concurrent-operations", _INTEGER, 10, minimum=1,
    description="Maximum number of concurrent requests per subtask of an asynchronous ML_PREDICT.",
)
PREDICT_TIMEOUT: ConfigOption[Duration] = _option(
    "table.exec.async-ml-predict.timeout", _DURATION, _ms(180_000), minimum=_ms(1),
    description="Time limit per row of an asynchronous ML_PREDICT, including retries. The job "
    "fails if the limit is exceeded.",
)
PREDICT_OUTPUT_MODE: ConfigOption[str] = _option(
    "table.exec.async-ml-predict.output-mode", _ENUM, "ORDERED",
    choices=("ORDERED", "ALLOW_UNORDERED"),
    description="Whether an asynchronous ML_PREDICT preserves the order of its input, or emits "
    "each row when its result arrives.",
)
TABLE_DML_SYNC: ConfigOption[bool] = _option(
    "table.dml-sync", _BOOLEAN, False,
    description="Whether an INSERT statement waits for its job to finish.",
)
TABLE_COLUMN_WIDTH: ConfigOption[int] = _option(
    "table.display.max-column-width", _INTEGER, 30, minimum=1,
    old=("sql-client.display.max-column-width",),
    description="Maximum number of characters of a string to display when a result is printed.",
)
TABLE_JOIN_REORDER: ConfigOption[bool] = _option(
    "table.optimizer.join-reorder-enabled", _BOOLEAN, True,
    description="Whether batch queries order their joins by table statistics. If false, and always "
    "in streaming mode, joins are reordered only to avoid Cartesian products. Flink's default is "
    "false.",
)
TABLE_DISABLED_RULES: ConfigOption[list[str] | None] = _option(
    "flowyarn.table.optimizer.disabled-rules", _LIST, None,
    description="Optimizer rules to disable, such as `join-reordering;implied-filters`. Disabling "
    "a rule does not change the result of a query, but can change the state that the query stores "
    "in savepoints.",
)
TABLE_BROADCAST_BYTES: ConfigOption[int] = _option(
    "table.optimizer.join.broadcast-threshold", _INTEGER, 16 * _MB, minimum=-1,
    description="Maximum estimated size in bytes of a join input that is broadcast to all "
    "subtasks in batch mode. -1 disables broadcasting, except for joins without an equality "
    "condition. Flink's default is 1048576.",
)
TABLE_AGG_PHASE_STRATEGY: ConfigOption[str] = _option(
    "table.optimizer.agg-phase-strategy", _ENUM, "AUTO", choices=("AUTO", "ONE_PHASE", "TWO_PHASE"),
    description="Strategy for local-global aggregation, in which each subtask pre-aggregates its "
    "rows before the shuffle. ONE_PHASE never pre-aggregates, and TWO_PHASE pre-aggregates "
    "wherever possible. In streaming mode, AUTO pre-aggregates only while most rows belong to hot "
    "keys. Changing this option does not affect state compatibility.",
)
TABLE_NON_DETERMINISTIC_UPDATES: ConfigOption[str] = _option(
    "table.optimizer.non-deterministic-update.strategy", _ENUM, "IGNORE",
    choices=("IGNORE", "TRY_RESOLVE"),
    description="Handling of non-deterministic values in updating tables. With both strategies, "
    "the results of lookup joins and non-deterministic functions are stored where a retraction "
    "needs them. TRY_RESOLVE also rejects a streaming query in which a retraction can still "
    "differ from its row. Changing this option does not affect state compatibility.",
)
#: The key that the split adds. The label of the state contains it, which explains a failed restore.
DISTINCT_BUCKET: Final = "$bucket"
TABLE_DISTINCT_SPLIT: ConfigOption[bool] = _option(
    "table.optimizer.distinct-agg.split.enabled", _BOOLEAN, False,
    description="Whether a streaming aggregation with DISTINCT first groups by a bucket of the "
    "distinct value, which spreads a hot key over the subtasks. The state of the aggregation "
    "cannot be restored after a change of this option.",
)
TABLE_DISTINCT_BUCKETS: ConfigOption[int] = _option(
    "table.optimizer.distinct-agg.split.bucket-num", _INTEGER, 1024, minimum=1,
    description="Number of buckets of a split DISTINCT aggregation. The state of the aggregation "
    "cannot be restored after a change of this option.",
)
MINI_BATCH: ConfigOption[bool | None] = _option(
    "table.exec.mini-batch.enabled", _BOOLEAN, None,
    description="Whether GROUP BY, Top-N and deduplication merge the updates of a key within a "
    "mini-batch, which is faster and emits fewer updates. If true, updates are always merged. If "
    "unset, they are merged except where merging could leave outdated rows in an at-least-once "
    "upsert sink after a recovery. Flink's default is false.",
)
MINI_BATCH_LATENCY: ConfigOption[Duration | None] = _option(
    "table.exec.mini-batch.allow-latency", _DURATION, None,
    description="Maximum time for which each stateful SQL operator buffers rows for a mini-batch. "
    "An operator that has been idle for this long processes new rows immediately. 0 disables "
    "buffering. If unset, `execution.buffer-timeout.interval` controls the buffering for the job "
    "as a whole.",
)
MINI_BATCH_ROWS = 32_768
MINI_BATCH_SIZE: ConfigOption[int] = _option(
    "table.exec.mini-batch.size", _INTEGER, MINI_BATCH_ROWS,
    description="Maximum number of rows in a mini-batch of a stateful SQL operator. The value -1, "
    "which is Flink's default, is treated as 32768.",
)
ARROW_BATCH_SIZE: ConfigOption[int] = _option(
    "python.fn-execution.arrow.batch.size", _INTEGER, 1000, minimum=1,
    description="Maximum number of rows per call of a pandas or Arrow scalar function that does "
    "not set its own `batch_size`.",
)
ASYNC_SCALAR_CAPACITY: ConfigOption[int] = _option(
    "table.exec.async-scalar.max-concurrent-operations", _INTEGER, 10, minimum=1,
    old=("table.exec.async-scalar.buffer-capacity",),
    description="Maximum number of concurrent calls of an async scalar function in each subtask.",
)
ASYNC_SCALAR_TIMEOUT: ConfigOption[Duration] = _option(
    "table.exec.async-scalar.timeout", _DURATION, _min(3),
    description="Time after which a call of an async scalar function fails the job, including its "
    "retries. 0 disables the timeout.",
)
ASYNC_SCALAR_RETRY_STRATEGY: ConfigOption[str] = _option(
    "table.exec.async-scalar.retry-strategy", _ENUM, "FIXED_DELAY",
    choices=("NO_RETRY", "FIXED_DELAY"),
    description="Whether an async scalar function is called again after it raises an exception.",
)
ASYNC_SCALAR_RETRY_DELAY: ConfigOption[Duration] = _option(
    "table.exec.async-scalar.retry-delay", _DURATION, _ms(100),
    description="Delay before each retry of an async scalar function.",
)
ASYNC_SCALAR_MAX_ATTEMPTS: ConfigOption[int] = _option(
    "table.exec.async-scalar.max-attempts", _INTEGER, 3, minimum=1,
    description="Maximum number of retries of a failed call of an async scalar function. As in "
    "Flink, the first call does not count.",
)

# ------------------------------------------------------------------------------------ Catalog store
_section = "Catalog store"

TABLE_CATALOG_STORE: ConfigOption[str] = _option(
    "table.catalog-store.kind", _ENUM, "generic_in_memory", choices=("generic_in_memory", "file"),
    description="Storage for CREATE CATALOG definitions: in the session's memory or in files.",
)
TABLE_CATALOG_PATH: ConfigOption[str | None] = _option(
    "table.catalog-store.file.path", _STRING, None,
    description="Directory in which the `file` catalog store saves catalog definitions. The "
    "directory must exist. The saved files contain any passwords in the catalogs' options.",
)
TABLE_CATALOG_PERMISSIONS: ConfigOption[str] = _option(
    "table.catalog-store.file.permissions", _ENUM, "600", choices=("600", "640", "644", "660"),
    description="Octal permissions of the files that the `file` catalog store creates. Object "
    "stores such as S3 ignore this option.",
)

# --------------------------------------------------------------------------------------- SQL client
_section = "SQL client"

CLIENT_RESULT_MODE: ConfigOption[str] = _option(
    "sql-client.execution.result-mode", _ENUM, "TABLE", choices=("TABLE", "CHANGELOG", "TABLEAU"),
    description="Display of query results in the interactive shell. TABLE updates a table in "
    "place, CHANGELOG shows the latest changes in place, and TABLEAU prints each change as it "
    "arrives. Scripts and pipes always use TABLEAU.",
)
CLIENT_MAX_ROWS: ConfigOption[int] = _option(
    "sql-client.execution.max-table-result.rows", _INTEGER, 1_000_000, minimum=1,
    description="Maximum number of rows that the result modes TABLE and CHANGELOG retain. Beyond "
    "that number, the oldest rows are dropped.",
)
CLIENT_TIME_COST: ConfigOption[bool] = _option(
    "sql-client.display.print-time-cost", _BOOLEAN, True,
    description="Whether the interactive shell prints the duration of each query.",
)
CLIENT_LINE_NUMBERS: ConfigOption[bool] = _option(
    "sql-client.display.show-line-numbers", _BOOLEAN, False,
    description="Whether the interactive shell numbers the lines of a multi-line statement.",
)
CLIENT_VERBOSE: ConfigOption[bool] = _option(
    "sql-client.verbose", _BOOLEAN, False,
    description="Whether the interactive shell prints errors with their traceback, as with "
    "`flow sql -v`.",
)

# -------------------------------------------------------------------------------------- SQL gateway
_section = "SQL gateway"

GATEWAY_ADDRESS: ConfigOption[str] = _option(
    "sql-gateway.endpoint.rest.address", _STRING, "127.0.0.1",
    description="Address that the SQL gateway binds to. Use 0.0.0.0 for all interfaces.",
)
GATEWAY_PORT: ConfigOption[int] = _option(
    "sql-gateway.endpoint.rest.port", _INTEGER, 8083, minimum=0, maximum=PORT_MAX,
    description="Port that the SQL gateway listens on.",
)
GATEWAY_TOKEN: ConfigOption[str | None] = _option(
    "sql-gateway.endpoint.rest.token", _STRING, None,
    description="Token that clients of the gateway must send, at least 32 random characters. By "
    "default it is derived from the cluster's secret. `flow sql-gateway token` prints it.",
)
GATEWAY_IDLE_TIMEOUT: ConfigOption[Duration] = _option(
    "sql-gateway.session.idle-timeout", _DURATION, _min(10),
    description="Time after which an idle session is closed. 0 disables the timeout.",
)
GATEWAY_SESSIONS_MAX: ConfigOption[int] = _option(
    "sql-gateway.session.max-num", _INTEGER, 1_000_000, minimum=0,
    description="Maximum number of sessions. 0 means no limit.",
)

# --------------------------------------------------------------------------------------- JobManager
_section = "JobManager"

JOBMANAGER_ADDRESS: ConfigOption[str | None] = _option(
    "jobmanager.rpc.address", _STRING, None,
    description="Host that TaskManagers and clients use to connect to the JobManager.",
)
JOBMANAGER_PORT: ConfigOption[int] = _option(
    "jobmanager.rpc.port", _INTEGER, 6123, minimum=0, maximum=PORT_MAX,
    description="Port for the JobManager's control connections. 0 selects a free port.",
)
JOBMANAGER_BIND_HOST: ConfigOption[str] = _option(
    "jobmanager.bind-host", _STRING, "127.0.0.1",
    description="Address that the JobManager binds to. Use 0.0.0.0 for all interfaces.",
)
HEARTBEAT_INTERVAL: ConfigOption[Duration] = _option(
    "heartbeat.interval", _DURATION, _s(10),
    description="Interval between heartbeats of the JobManager and the TaskManagers. The default "
    "is reduced to a fifth of `heartbeat.timeout` if that is shorter.",
)
HEARTBEAT_TIMEOUT: ConfigOption[Duration] = _option(
    "heartbeat.timeout", _DURATION, _s(50),
    description="Time without a heartbeat after which a JobManager or TaskManager is considered "
    "dead. On YARN, such a JobManager is replaced. A crashed process is detected immediately. The "
    "timeout also applies to unresponsive data connections between slots and to HDFS DataNodes. "
    "The value configured on the JobManager applies to the whole cluster, except that each "
    "process reads the DataNode timeout from its own configuration.",
)
ATTEMPTS_HISTORY: ConfigOption[int] = _option(
    "jobmanager.execution.attempts-history-size", _INTEGER, 16,
    minimum=1,
    old=("job-manager.max-attempts-history-size",),
    description="Number of previous execution attempts to retain per subtask.",
)
JOBSTORE_MAX: ConfigOption[int] = _option(
    "jobstore.max-capacity", _INTEGER, 100, minimum=1,
    description="Maximum number of finished jobs that the JobManager retains.",
)
JOBSTORE_EXPIRATION_S: ConfigOption[int] = _option(
    "jobstore.expiration-time", _INTEGER, 3600, minimum=1,
    description="Time for which a finished job is retained, in seconds.",
)
ARCHIVE_DIRECTORY: ConfigOption[str | None] = _option(
    "jobmanager.archive.fs.dir", _STRING, None,
    description="Directory in which a cluster archives terminated jobs for the history server, "
    "such as `hdfs:///flowyarn/ended`.",
)
ARCHIVE_PERMISSIONS: ConfigOption[str] = _option(
    "jobmanager.archive.fs.permissions", _ENUM, "600", choices=("600", "640", "644"),
    description="Octal permissions of job archives. A history server that runs as another user "
    "needs `640` or `644`. Object stores such as S3 ignore this option.",
)

# --------------------------------------------------------------------------------- Resource manager
_section = "Resource manager"

SLOT_REQUEST_TIMEOUT: ConfigOption[Duration] = _option(
    "slot.request.timeout", _DURATION, _min(5),
    description="Time that a job waits for slots before it fails. If a streaming job times out "
    "while restarting, its restart strategy decides whether it tries again. The job's setting "
    "overrides the cluster's setting. For a batch job that runs in stages, the timeout applies "
    "only while the job has no slot.",
)
SLOT_IDLE_TIMEOUT: ConfigOption[Duration] = _option(
    "slot.idle.timeout", _DURATION, _s(50),
    description="Time after which a batch job that runs in stages releases a slot for which it has "
    "no task. The job's setting overrides the cluster's setting.",
)
SLOTS_MIN: ConfigOption[int] = _option(
    "slotmanager.number-of-slots.min", _INTEGER, 0, minimum=0,
    description="Minimum number of slots that a YARN cluster allocates at startup and never "
    "releases. `yarn-session -n` specifies this minimum as a number of TaskManagers.",
)
SLOTS_MAX: ConfigOption[int | None] = _option(
    "slotmanager.number-of-slots.max", _INTEGER, None, minimum=1,
    description="Maximum number of slots in a cluster. A TaskManager that would exceed the limit "
    "is rejected.",
)
WORKER_IDLE_TIMEOUT: ConfigOption[Duration] = _option(
    "resourcemanager.taskmanager-timeout", _DURATION, _s(30),
    description="Time after which an idle TaskManager on YARN is released, unless it is needed to "
    "provide the slots in `slotmanager.number-of-slots.min`.",
)
WORKER_REGISTRATION_TIMEOUT: ConfigOption[Duration | None] = _option(
    "resourcemanager.taskmanager-registration.timeout", _DURATION, None,
    description="Time that a TaskManager has to register after YARN starts its container, before "
    "a replacement is requested. Defaults to `taskmanager.registration.timeout`.",
)
WORKER_FAILURE_RATE: ConfigOption[float] = _option(
    "resourcemanager.start-worker.max-failure-rate", _FLOAT, 10.0, minimum=0.0,
    description="Number of TaskManager start failures per minute after which further requests "
    "are delayed.",
)
WORKER_RETRY_INTERVAL: ConfigOption[Duration] = _option(
    "resourcemanager.start-worker.retry-interval", _DURATION, _s(3),
    description="Delay before requesting TaskManagers after "
    "`resourcemanager.start-worker.max-failure-rate` is reached.",
)

# -------------------------------------------------------------------------------------- TaskManager
_section = "TaskManager"

TASK_SLOTS: ConfigOption[int] = _option(
    "taskmanager.numberOfTaskSlots", _INTEGER, 1, minimum=1,
    description="Number of slots per TaskManager. Each slot is a separate process that can fully "
    "use one core. The default of 1 applies on YARN and Kubernetes. A standalone TaskManager "
    "defaults to one slot per CPU core.",
)
TASKMANAGER_HOST: ConfigOption[str | None] = _option(
    "taskmanager.host", _STRING, None,
    description="Host that other TaskManagers use to connect to this TaskManager. By default, "
    "`taskmanager.network.bind-policy` selects it. Ignored on YARN and Kubernetes.",
)
TASKMANAGER_BIND_POLICY: ConfigOption[str] = _option(
    "taskmanager.network.bind-policy", _STRING, "ip", choices=("ip", "name"),
    description="Address that a TaskManager advertises if `taskmanager.host` is not set. `ip` is "
    "the IP address with which it reaches the JobManager. `name` is the host name of that address, "
    "which all other TaskManagers must be able to resolve.",
)
TASKMANAGER_BIND_HOST: ConfigOption[str] = _option(
    "taskmanager.bind-host", _STRING, "127.0.0.1",
    description="Address that slots bind to for data exchange. Use 0.0.0.0 for all interfaces.",
)
TASKMANAGER_DATA_PORT: ConfigOption[list[int]] = _option(
    "taskmanager.data.port", _PORTS, [0],
    description="Ports on which slots listen for data. Each slot takes the first free port of a "
    "range such as `50100-50200`. With a single port, the first slot uses that port "
    "and the other slots use the following ports. 0 means any free port.",
)
TASKMANAGER_ID: ConfigOption[str | None] = _option(
    "taskmanager.resource-id", _STRING, None,
    description="ID of the TaskManager. By default, it is generated from the host, the port and "
    "a random part.",
)
TASKMANAGER_REGISTRATION_TIMEOUT: ConfigOption[Duration] = _option(
    "taskmanager.registration.timeout", _DURATION, _min(5),
    old=("taskmanager.maxRegistrationDuration",),
    description="Time that a TaskManager tries to connect to its JobManager before it exits. If "
    "you do not set this option explicitly, a standalone TaskManager that loses its connection to "
    "a remote JobManager tries to reconnect indefinitely.",
)
TMP_DIRS: ConfigOption[str | None] = _option(
    "io.tmp.dirs", _STRING, None, old=("taskmanager.tmp.dirs",),
    description="Directories for temporary files, separated by commas or colons. Defaults to the "
    "system's temporary directory.",
)

# ------------------------------------------------------------------------------------------- Memory
_section = "Memory"

JOBMANAGER_MEMORY: ConfigOption[int] = _option(
    "jobmanager.memory.process.size", _MEMORY, 1024 * _MB, minimum=512 * _MB,
    description="Memory of the JobManager's container (`yarn-session -jm`). On YARN, this includes "
    "300 MiB for a helper JVM that communicates with YARN. Kubernetes needs no JVM, so the default "
    "there is 512 MiB instead.",
)
TASKMANAGER_MEMORY: ConfigOption[int | None] = _option(
    "taskmanager.memory.process.size", _MEMORY, None, minimum=_MB,
    description="Total memory of a TaskManager, including its slot processes. If a slot exceeds "
    "its share of this memory, the slot's processes are killed and its tasks fail. If not set, "
    "flowyarn enforces no limit. YARN and Kubernetes containers are then sized at 256 MiB plus 512 "
    "MiB per slot, with a minimum of 1728 MiB.",
)
MANAGED_MEMORY: ConfigOption[int | None] = _option(
    "taskmanager.memory.managed.size", _MEMORY, None, minimum=_MB,
    description="Memory of a TaskManager for the joins, aggregations and sorts of batch SQL "
    "queries, divided equally among its slots. A query that needs more memory spills to local "
    "disk. A slot's share also limits the size of each table that a lookup join loads into memory. "
    "If not set, `taskmanager.memory.managed.fraction` determines the size.",
)
MANAGED_MEMORY_FRACTION: ConfigOption[float] = _option(
    "taskmanager.memory.managed.fraction", _FLOAT, 0.4, minimum=0,
    description="Managed memory as a fraction of the memory of the slots, which is "
    "`taskmanager.memory.process.size` less 256 MiB and less 128 MiB per slot. If that option is "
    "not set, a slot counts as 2 GiB, or as its share of the machine's memory if that is less.",
)

# -------------------------------------------------------------------------------- Tasks and network
_section = "Tasks and network"

TIME_SLICE: ConfigOption[Duration] = _option(
    "task.time-slice", _DURATION, _ms(10),
    description="Time for which a task processes records before it pauses to let timers, "
    "checkpoint barriers and the other tasks in its slot run. The task adjusts the number of "
    "records per batch so that a batch takes about this long.",
)
BATCH_MAX_ROWS: ConfigOption[int] = _option(
    "task.batch.max-rows", _INTEGER, 1024, minimum=1,
    description="Maximum number of records passed to an operator in one batch.",
)
CANCELLATION_GRACE: ConfigOption[Duration] = _option(
    "task.cancellation.grace", _DURATION, _ms(500),
    description="Time that a canceled task has to close before its process is killed.",
)
CHANNEL_CREDIT: ConfigOption[int] = _option(
    "network.channel.credit", _MEMORY, _MB, minimum=64 << 10,
    description="Maximum amount of in-flight data per network channel, that is, data that the "
    "receiving subtask has not processed yet. The input channels of a subtask also share a total "
    "of 2 MiB. With more than 32 channels, that total is 64 KiB per channel, up to 32 MiB.",
)
BUFFER_DEBLOAT: ConfigOption[bool] = _option(
    "taskmanager.network.memory.buffer-debloat.enabled", _BOOLEAN, True,
    description="Whether to enable buffer debloating, which limits the buffered input of a task to "
    "the amount that the task processes in 200 ms, or in up to 500 ms with more than 50 input "
    "channels. Checkpoint barriers then pass slow operators quickly. Unlike in Flink, debloating "
    "is enabled by default.",
)

# -------------------------------------------------------------------------------- High availability
_section = "High availability"

HA_TYPE: ConfigOption[str] = _option(
    "high-availability.type", _ENUM, "NONE", old=("high-availability",),
    choices=("NONE", "zookeeper", "kubernetes"),
    description="Service that elects the leader if a cluster runs several JobManagers. `zookeeper` "
    "uses ZooKeeper, and `kubernetes` uses a Kubernetes Lease. YARN needs neither service, because "
    "it restarts a failed JobManager. On YARN, jobs are therefore recovered by default, and only "
    "an explicit `NONE` disables the recovery.",
)
HA_STORAGE_DIR: ConfigOption[str | None] = _option(
    "high-availability.storageDir", _STRING, None,
    description="Path or URL of the directory in which the JobManager persists its jobs, so that a "
    "new JobManager can recover them after a failure. By default, a cluster that `flow cluster` "
    "starts uses `$FLOW_JOBS_DIR` (`~/.flowyarn/jobs`), and a YARN application uses its staging "
    "directory. Other clusters do not persist jobs unless this option is set.",
)
HA_SKIP_JOB_RECOVERY: ConfigOption[bool] = _option(
    "high-availability.skip-job-recovery", _BOOLEAN, False,
    description="Whether a new JobManager skips the recovery of the jobs that were running before "
    "it started. The skipped jobs are marked as SUSPENDED, and their latest checkpoints are "
    "retained.",
)
HA_CLUSTER_ID: ConfigOption[str] = _option(
    "high-availability.cluster-id", _STRING, "/default",
    description="ID that distinguishes clusters that share a storage directory or a ZooKeeper "
    "quorum.",
)

# ----------------------------------------------------------------- High availability with ZooKeeper
_section = "High availability with ZooKeeper"

HA_ZOOKEEPER_QUORUM: ConfigOption[str | None] = _option(
    "high-availability.zookeeper.quorum", _STRING, None,
    description="ZooKeeper servers, such as `host1:2181,host2:2181`.",
)
HA_ZOOKEEPER_ROOT: ConfigOption[str] = _option(
    "high-availability.zookeeper.path.root", _STRING, "/flowyarn",
    description="Root path of flowyarn's nodes in ZooKeeper.",
)
HA_ZOOKEEPER_TIMEOUT: ConfigOption[Duration] = _option(
    "high-availability.zookeeper.client.session-timeout", _DURATION, _s(10),
    description="ZooKeeper session timeout, after which an unresponsive JobManager loses "
    "leadership. The ZooKeeper servers may limit the value, typically to between 4 "
    "and 40 s.",
)
HA_PORT: ConfigOption[int] = _option(
    "high-availability.jobmanager.port", _INTEGER, 0, minimum=0, maximum=PORT_MAX,
    description="RPC port of the JobManager with ZooKeeper high availability, where it replaces "
    "`jobmanager.rpc.port`. 0 selects a free port.",
)

# ---------------------------------------------------------------- High availability with Kubernetes
_section = "High availability with Kubernetes"

HA_LEASE_DURATION: ConfigOption[Duration] = _option(
    "high-availability.kubernetes.leader-election.lease-duration", _DURATION, _s(15),
    description="Duration of the Kubernetes Lease, after which another JobManager replaces an "
    "unresponsive leader.",
)
HA_LEASE_DEADLINE: ConfigOption[Duration] = _option(
    "high-availability.kubernetes.leader-election.renew-deadline", _DURATION, _s(15),
    description="Time after which the leading JobManager gives up leadership if it cannot renew "
    "its Kubernetes Lease.",
)
HA_LEASE_RETRY: ConfigOption[Duration] = _option(
    "high-availability.kubernetes.leader-election.retry-period", _DURATION, _s(5),
    description="Interval between attempts to renew or acquire the Lease.",
)

# ---------------------------------------------------------------------------------- REST and web UI
_section = "REST and web UI"

REST_ADDRESS: ConfigOption[str | None] = _option(
    "rest.address", _STRING, None,
    description="Host that clients use to connect to the REST server. Defaults to "
    "`jobmanager.rpc.address`.",
)
REST_PORT: ConfigOption[int] = _option(
    "rest.port", _INTEGER, 8081, minimum=0, maximum=PORT_MAX,
    description="Port that clients use to connect to the REST server. The server also listens on "
    "this port unless `rest.bind-port` is set.",
)
REST_BIND_ADDRESS: ConfigOption[str] = _option(
    "rest.bind-address", _STRING, "127.0.0.1",
    description="Address that the REST server binds to. Use 0.0.0.0 for all interfaces.",
)
REST_BIND_PORT: ConfigOption[str | None] = _option(
    "rest.bind-port", _STRING, None,
    description="Port, list or range of ports (`8081-8090`) for the REST server, which binds to "
    "the first free port.",
)
REST_SERVER_MAX_CONTENT: ConfigOption[int] = _option(
    "rest.server.max-content-length", _INTEGER, 100 * _MB, minimum=1,
    description="Maximum request size in bytes. A job and all files shipped with it must fit "
    "within this limit.",
)
WEB_CANCEL: ConfigOption[bool] = _option(
    "web.cancel.enable", _BOOLEAN, True,
    description="Whether the web UI shows the controls that cancel, stop, rescale and profile "
    "jobs. The REST API is not affected.",
)
WEB_REFRESH: ConfigOption[Duration] = _option(
    "web.refresh-interval", _DURATION, _s(3), old=("jobmanager.web.refresh-interval",),
    description="Refresh interval of the web UI.",
)
WEB_EXCEPTIONS: ConfigOption[int] = _option(
    "web.exception-history-size", _INTEGER, 16, minimum=1,
    description="Number of failures to retain in a job's exception history.",
)
WEB_CHECKPOINTS: ConfigOption[int] = _option(
    "web.checkpoints.history", _INTEGER, 10, minimum=1,
    description="Number of checkpoints to retain in a job's checkpoint history.",
)

# ----------------------------------------------------------------------------------- History server
_section = "History server"

HISTORY_DIRECTORIES: ConfigOption[str | None] = _option(
    "historyserver.archive.fs.dir", _STRING, None,
    description="Comma-separated directories of archived jobs for the history server. Defaults "
    "to `jobmanager.archive.fs.dir`. `flow list -a` also reads these directories.",
)
HISTORY_REFRESH: ConfigOption[Duration] = _option(
    "historyserver.archive.fs.refresh-interval", _DURATION, _s(10), minimum=_s(1),
    description="Interval at which the history server scans for new archives.",
)
HISTORY_RETAINED: ConfigOption[int] = _option(
    "historyserver.archive.retained-jobs", _INTEGER, -1, minimum=-1,
    description="Number of archives to retain in each directory. The history server deletes the "
    "archives of the jobs that ended first. -1 retains all archives.",
)
HISTORY_ADDRESS: ConfigOption[str] = _option(
    "historyserver.web.address", _STRING, "127.0.0.1",
    description="Address that the history server binds to. Use 0.0.0.0 for all interfaces.",
)
HISTORY_PORT: ConfigOption[int] = _option(
    "historyserver.web.port", _INTEGER, 8082, minimum=0, maximum=PORT_MAX,
    description="Port that the history server listens on.",
)

# ------------------------------------------------------------------------------------------ Logging
_section = "Logging"

LOG_DIR: ConfigOption[str | None] = _option(
    "env.log.dir", _STRING, None,
    description="Directory for the log files of a standalone cluster. `$FLOW_LOG_DIR` takes "
    "precedence. Defaults to `$FLOW_HOME/log`, or else `~/.flowyarn/log`.",
)
LOG_LEVEL: ConfigOption[str] = _option(
    "env.log.level", _ENUM, "INFO", choices=("DEBUG", "INFO", "WARN", "WARNING", "ERROR", "OFF"),
    description="Log level, unless overridden in `logging.yaml`.",
)
LOG_MAX: ConfigOption[int] = _option(
    "env.log.max", _INTEGER, 10, minimum=1,
    description="Number of rotated log files (100 MB each) that a process retains in addition to "
    "the current file.",
)

# ----------------------------------------------------------------------------------------- Security
_section = "Security"

SECRET_FILE: ConfigOption[str | None] = _option(
    "security.internal.secret-file", _STRING, None,
    description="File with the shared secret that the processes of a cluster use to authenticate "
    "each other. It must be readable only by its owner. If not set, `flow cluster "
    "start` creates the file.",
)
REST_TOKEN: ConfigOption[str | None] = _option(
    "security.rest.token", _STRING, None,
    description="Token that REST clients must send, with at least 32 random bytes (`openssl rand "
    "-hex 32`). By default, it is derived from the cluster's secret.",
)
REST_VIEW_LOGS: ConfigOption[bool] = _option(
    "security.rest.view-logs", _BOOLEAN, False,
    description="Whether the read-only token (`flow web --read-only`) also grants access to "
    "logs, exceptions and checkpoints, which can contain record data.",
)
SSL_INTERNAL_KEYSTORE_PASSWORD: ConfigOption[str | None] = _option(
    "security.ssl.internal.keystore-password", _STRING, None,
    description="Password of the file in `security.ssl.internal.keystore`.",
)
SSL_INTERNAL_KEY_PASSWORD: ConfigOption[str | None] = _option(
    "security.ssl.internal.key-password", _STRING, None,
    description="Password of the private key in `security.ssl.internal.keystore`, if it differs "
    "from the keystore password.",
)
SSL_INTERNAL_TRUSTSTORE_PASSWORD: ConfigOption[str | None] = _option(
    "security.ssl.internal.truststore-password", _STRING, None,
    description="Password of the file in `security.ssl.internal.truststore`.",
)
SSL_REST_KEYSTORE_PASSWORD: ConfigOption[str | None] = _option(
    "security.ssl.rest.keystore-password", _STRING, None,
    description="Password of the file in `security.ssl.rest.keystore`.",
)
SSL_REST_KEY_PASSWORD: ConfigOption[str | None] = _option(
    "security.ssl.rest.key-password", _STRING, None,
    description="Password of the private key in `security.ssl.rest.keystore`, if it differs from "
    "the keystore password.",
)
SSL_REST_TRUSTSTORE_PASSWORD: ConfigOption[str | None] = _option(
    "security.ssl.rest.truststore-password", _STRING, None,
    description="Password of the file in `security.ssl.rest.truststore`.",
)

# ---------------------------------------------------------------------------------------------- SSL
_section = "SSL"

SSL_INTERNAL: ConfigOption[bool | None] = _option(
    "security.ssl.internal.enabled", _BOOLEAN, None,
    description="Whether to use TLS for traffic between the JobManager, TaskManagers and slot "
    "processes. By default, TLS is used if these processes listen on a non-loopback address. "
    "Unless you configure a keystore, the certificates are derived from the cluster's shared "
    "secret (`security.internal.secret-file`).",
)
SSL_INTERNAL_KEYSTORE: ConfigOption[str | None] = _option(
    "security.ssl.internal.keystore", _STRING, None,
    description="File with a private key and certificate (PEM or PKCS #12) for traffic inside the "
    "cluster. They replace the key and certificate that are derived from the cluster's shared "
    "secret. All processes of the cluster must use the same file.",
)
SSL_INTERNAL_TRUSTSTORE: ConfigOption[str | None] = _option(
    "security.ssl.internal.truststore", _STRING, None,
    description="File with the certificate that the cluster's processes must present to each "
    "other, or with the certificate authority that signed it.",
)
SSL_REST: ConfigOption[bool | None] = _option(
    "security.ssl.rest.enabled", _BOOLEAN, None,
    description="Whether the REST server uses HTTPS. By default, HTTPS is used if the server "
    "listens on a non-loopback address. Without HTTPS, clients send their access token unencrypted "
    "and cannot verify the server, so disable HTTPS only on a trusted network.",
)
SSL_REST_KEYSTORE: ConfigOption[str | None] = _option(
    "security.ssl.rest.keystore", _STRING, None,
    description="File with the REST server's private key and certificate (PEM or PKCS #12). Set "
    "this option to use a certificate that browsers trust. By default, the key and certificate are "
    "derived from the cluster's shared secret. In a client's configuration, this option specifies "
    "the client certificate instead.",
)
SSL_REST_TRUSTSTORE: ConfigOption[str | None] = _option(
    "security.ssl.rest.truststore", _STRING, None,
    description="File with the certificate authorities that clients use to verify a REST server. "
    "Defaults to the system's certificate authorities. Certificates derived from the "
    "cluster's secret are always trusted.",
)
SSL_REST_AUTHENTICATION: ConfigOption[bool] = _option(
    "security.ssl.rest.authentication-enabled", _BOOLEAN, False,
    description="Whether REST clients, including browsers, must present a client certificate "
    "(mutual TLS) in addition to their access token. The certificate must be signed by an "
    "authority in `security.ssl.rest.truststore`.",
)

# ----------------------------------------------------------------------------------------- Kerberos
_section = "Kerberos"

KERBEROS_KEYTAB: ConfigOption[str | None] = _option(
    "security.kerberos.login.keytab", _STRING, None,
    description="Kerberos keytab to log in with, instead of a ticket obtained with `kinit`. A YARN "
    "application needs a keytab to keep running after its Hadoop delegation tokens expire, which "
    "is typically after 7 days.",
)
KERBEROS_PRINCIPAL: ConfigOption[str | None] = _option(
    "security.kerberos.login.principal", _STRING, None,
    description="Kerberos principal to log in as. Defaults to the first principal in the keytab.",
)
KERBEROS_CONTEXTS: ConfigOption[str | None] = _option(
    "security.kerberos.login.contexts", _STRING, None,
    description="Comma-separated login contexts that use the keytab. With `KafkaClient`, the Kafka "
    "connector logs in with the keytab, and on YARN the keytab is shipped to the TaskManagers. "
    "Other contexts are ignored with a warning.",
)
KERBEROS_TICKET_CACHE: ConfigOption[bool] = _option(
    "security.kerberos.login.use-ticket-cache", _BOOLEAN, True,
    description="Whether the login context `KafkaClient` uses the user's ticket cache if there is "
    "no keytab. If false, that context requires a keytab.",
)
KERBEROS_CONF: ConfigOption[str | None] = _option(
    "security.kerberos.krb5-conf.path", _STRING, None,
    description="Path of the Kerberos configuration file, if it is not /etc/krb5.conf. On YARN, "
    "the file is shipped to all containers.",
)
KERBEROS_FILE_SYSTEMS: ConfigOption[list[str] | None] = _option(
    "security.kerberos.access.hadoopFileSystems", _LIST, None,
    old=("yarn.security.kerberos.additionalFileSystems",),
    description="Kerberos-secured file systems that a YARN application accesses in addition to "
    "the default file system, such as `hdfs://other:8020;hdfs://nameservice`.",
)

# -------------------------------------------------------------------------------- YARN applications
_section = "YARN applications"

YARN_NAME: ConfigOption[str | None] = _option(
    "yarn.application.name", _STRING, None,
    description="Name of the YARN application (`yarn-session -nm`).",
)
YARN_QUEUE: ConfigOption[str] = _option(
    "yarn.application.queue", _STRING, "default",
    description="YARN queue to which the application is submitted (`yarn-session -qu`).",
)
YARN_APPLICATION_ID: ConfigOption[str | None] = _option(
    "yarn.application.id", _STRING, None,
    description="ID of the running application that a command targets (`-yid`).",
)
YARN_TYPE: ConfigOption[str | None] = _option(
    "yarn.application.type", _STRING, None,
    description="Application type displayed in YARN (`yarn-session -at`). If not set, the type is "
    "`skein`, the name of the library that submits the application.",
)
YARN_PRIORITY: ConfigOption[int] = _option(
    "yarn.application.priority", _INTEGER, -1, minimum=-1,
    description="Priority of the application in its queue. Higher values are scheduled first. -1 "
    "uses the queue's default.",
)
YARN_TAGS: ConfigOption[str | None] = _option(
    "yarn.tags", _STRING, None,
    description="Tags of the application, separated by commas.",
)
YARN_VIEW_ACLS: ConfigOption[str | None] = _option(
    "yarn.view.acls", _STRING, None,
    description="Users and groups that can see the application and its logs in YARN. Write the "
    "users, a space, and then the groups, as in `user1,user2 group1,group2`. Write `, group1` to "
    "list only groups, or `*` to allow everyone.",
)
YARN_MODIFY_ACLS: ConfigOption[str | None] = _option(
    "yarn.modify.acls", _STRING, None,
    description="Users and groups that can kill the application, in the format of "
    "`yarn.view.acls`. Users who are listed by name can also open the web UI and cancel jobs.",
)
YARN_PROPERTIES_LOCATION: ConfigOption[str | None] = _option(
    "yarn.properties-file.location", _STRING, None,
    description="Directory of the properties file in which `yarn-session` stores the ID of your "
    "latest session. `flow` commands read this file to find the session. Defaults to a directory "
    "under `~/.flowyarn`.",
)

# ----------------------------------------------------------------------- YARN attempts and timeouts
_section = "YARN attempts and timeouts"

YARN_ATTEMPTS: ConfigOption[int] = _option(
    "yarn.application-attempts", _INTEGER, 5, minimum=1,
    description="Number of ApplicationMaster failures after which YARN fails the application. YARN "
    "caps the value at its own setting `yarn.resourcemanager.am.max-attempts`, which is 2 by "
    "default. A crash of only the JobManager process does not count, because that process is "
    "restarted in the same container. A value of 1 disables high availability.",
)
YARN_ATTEMPTS_INTERVAL: ConfigOption[str] = _option(
    "yarn.application-attempt-failures-validity-interval", _STRING, "1 min",
    description="Time window in which ApplicationMaster failures count toward "
    "`yarn.application-attempts`. Use -1 to count all failures.",
)
YARN_DEPLOYMENT_TIMEOUT: ConfigOption[Duration] = _option(
    "yarn.deployment.timeout", _DURATION, _min(5),
    description="Time that a client waits for the JobManager of a new application before it "
    "kills the application.",
)
YARN_QUEUE_CHECK: ConfigOption[bool] = _option(
    "yarn.queue-check.enabled", _BOOLEAN, True,
    description="Whether to fail a new application or job early if it needs more resources than "
    "its YARN queue allows (maximum capacity or user limit). If false, it waits for the resources "
    "until a timeout expires. Disable the check on an autoscaling YARN cluster, where a queue's "
    "percentage limit allows more resources as nodes are added.",
)
YARN_HDFS_RETRY_TIMEOUT: ConfigOption[Duration] = _option(
    "yarn.hdfs.failover-timeout", _DURATION, _min(3),
    description="Time for which the JobManager and TaskManagers retry HDFS operations while no "
    "NameNode is active, for example during a NameNode failover, or while the KMS of an encryption "
    "zone is unavailable. Clients retry for only a few seconds, regardless of this option.",
)

# ---------------------------------------------------------------------------------- YARN containers
_section = "YARN containers"

YARN_APPMASTER_VCORES: ConfigOption[int] = _option(
    "yarn.appmaster.vcores", _INTEGER, 1, minimum=1,
    description="Virtual cores of the JobManager's container.",
)
YARN_CONTAINER_VCORES: ConfigOption[int | None] = _option(
    "yarn.containers.vcores", _INTEGER, None, minimum=1,
    description="Virtual cores of a TaskManager's container. Defaults to the number of slots.",
)
YARN_NODE_LABEL: ConfigOption[str | None] = _option(
    "yarn.application.node-label", _STRING, None,
    description="YARN node label of the nodes on which the application's containers run "
    "(`yarn-session -nl`).",
)
YARN_TASKMANAGER_NODE_LABEL: ConfigOption[str | None] = _option(
    "yarn.taskmanager.node-label", _STRING, None,
    description="Node label of the TaskManagers. It overrides `yarn.application.node-label`.",
)
YARN_MASTER_PORT: ConfigOption[list[int]] = _option(
    "yarn.application-master.port", _PORTS, [0],
    description="Port, list or range for the JobManager's RPC server. 0 means any free port.",
)
MASTER_ENV: ConfigOption[str | None] = _option(
    "containerized.master.env.<name>", _STRING, None,
    description="Sets the environment variable `<name>` in the JobManager's container, on YARN or "
    "Kubernetes.",
)
TASKMANAGER_ENV: ConfigOption[str | None] = _option(
    "containerized.taskmanager.env.<name>", _STRING, None,
    description="Sets the environment variable `<name>` in the TaskManagers' containers, on YARN "
    "or Kubernetes.",
)
EXTERNAL_RESOURCES: ConfigOption[list[str] | None] = _option(
    "external-resources", _LIST, None,
    description="Names of the external resources of each TaskManager. Only GPUs on YARN are "
    "supported.",
)
EXTERNAL_RESOURCE_AMOUNT: ConfigOption[int] = _option(
    "external-resource.<name>.amount", _INTEGER, None, minimum=1,
    description="Amount of the external resource `<name>`, such as the number of GPUs, for each "
    "TaskManager.",
)
EXTERNAL_RESOURCE_YARN_KEY: ConfigOption[str | None] = _option(
    "external-resource.<name>.yarn.config-key", _STRING, None, choices=("yarn.io/gpu",),
    description="YARN resource type of the external resource `<name>`.",
)

# --------------------------------------------------------------------------- Shipping files to YARN
_section = "Shipping files to YARN"

YARN_SHIP_FILES: ConfigOption[list[str] | None] = _option(
    "yarn.ship-files", _LIST, None, old=("yarn.ship-directories",),
    description="Files and directories to ship to every container (`yarn-session -t`).",
)
YARN_SHIP_ARCHIVES: ConfigOption[list[str] | None] = _option(
    "yarn.ship-archives", _LIST, None,
    description="Archives to extract in every container, each into a directory named after the "
    "archive.",
)
YARN_PROVIDED_DIRECTORIES: ConfigOption[list[str] | None] = _option(
    "yarn.provided.lib.dirs", _LIST, None,
    description="Directories on HDFS to which `flow publish-env` has published a Python "
    "environment. A new cluster uses the first environment that has the client's versions of "
    "flowyarn, Python and cloudpickle, and the client does not upload its own. Other files in the "
    "directories, such as Flink's JARs, are ignored.",
)
YARN_STAGING: ConfigOption[str | None] = _option(
    "yarn.staging-directory", _STRING, None,
    description="Directory on the cluster's file system (usually HDFS) to which application files "
    "are uploaded, in the subdirectory `.flowyarn`. Defaults to the user's home directory on that "
    "file system.",
)
YARN_ARCHIVE_RETENTION: ConfigOption[Duration] = _option(
    "yarn.staging.archive-retention", _DURATION, _min(30 * 24 * 60), minimum=_min(3 * 24 * 60),
    description="Time for which a Python environment or archive that was uploaded to the staging "
    "directory is retained after its last use by a client or a running application.",
)

# --------------------------------------------------------------------------------------- Kubernetes
_section = "Kubernetes"

KUBERNETES_CLUSTER_ID: ConfigOption[str | None] = _option(
    "kubernetes.cluster-id", _STRING, None,
    description="Name of the cluster, used as the name of its Deployment and as the prefix of "
    "its other resources. If not set, a new cluster gets a random name.",
)
KUBERNETES_NAMESPACE: ConfigOption[str] = _option(
    "kubernetes.namespace", _STRING, "default",
    description="Namespace of the cluster.",
)
KUBERNETES_CONTEXT: ConfigOption[str | None] = _option(
    "kubernetes.context", _STRING, None,
    description="Kubeconfig context to use. Defaults to the current context.",
)
KUBERNETES_CONFIG_FILE: ConfigOption[str | None] = _option(
    "kubernetes.config.file", _STRING, None,
    description="Path of the kubeconfig file. Defaults to the file that `kubectl` uses.",
)
KUBERNETES_IMAGE: ConfigOption[str | None] = _option(
    "kubernetes.container.image.ref", _STRING, None, old=("kubernetes.container.image",),
    description="Container image for all pods. It must contain Python, flowyarn and the "
    "programs' dependencies. Defaults to `flowyarn`, tagged with the client's "
    "version.",
)
KUBERNETES_PULL_POLICY: ConfigOption[str] = _option(
    "kubernetes.container.image.pull-policy", _ENUM, "IfNotPresent",
    choices=("IfNotPresent", "Always", "Never"),
    description="Pull policy of the container image.",
)
KUBERNETES_PULL_SECRETS: ConfigOption[list[str] | None] = _option(
    "kubernetes.container.image.pull-secrets", _LIST, None,
    description="Secrets for pulling the container image, such as `secret1;secret2`.",
)
KUBERNETES_SERVICE_TYPE: ConfigOption[str] = _option(
    "kubernetes.rest-service.exposed.type", _ENUM, "ClusterIP",
    choices=("ClusterIP", "NodePort", "LoadBalancer", "Headless_ClusterIP"),
    description="Type of the Kubernetes Service `<cluster-id>-rest`, which exposes the REST API "
    "and the web UI. `flow` commands and `kubectl port-forward` work with every type, because they "
    "connect through the Kubernetes API server.",
)
KUBERNETES_SERVICE_ANNOTATIONS: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.rest-service.annotations", _MAP, None,
    description="Annotations of the REST service.",
)
KUBERNETES_UPLOAD_TARGET: ConfigOption[str | None] = _option(
    "kubernetes.artifacts.local-upload-target", _STRING, None,
    description="Directory to which the client uploads job dependencies, as an hdfs://, s3:// or "
    "file:// URL that both the client and the pods can access. The program itself is shipped in a "
    "Kubernetes Secret, and is uploaded to this directory only if it exceeds the Secret's size "
    "limit of 1 MB.",
)

# ---------------------------------------------------------- Kubernetes service accounts and secrets
_section = "Kubernetes service accounts and secrets"

KUBERNETES_SERVICE_ACCOUNT: ConfigOption[str] = _option(
    "kubernetes.service-account", _STRING, "default",
    description="Service account of the pods. The JobManager's account needs permission to create "
    "pods. See `examples/kubernetes/rbac.yaml` for an example.",
)
KUBERNETES_JOBMANAGER_ACCOUNT: ConfigOption[str | None] = _option(
    "kubernetes.jobmanager.service-account", _STRING, None,
    description="Service account of the JobManager's pod. It overrides "
    "`kubernetes.service-account`.",
)
KUBERNETES_TASKMANAGER_ACCOUNT: ConfigOption[str | None] = _option(
    "kubernetes.taskmanager.service-account", _STRING, None,
    description="Service account of the TaskManager pods. A service account token is mounted in "
    "these pods only if this option is set, so that user code has no access to the Kubernetes API "
    "by default.",
)
KUBERNETES_SECRETS: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.secrets", _MAP, None,
    description="Secrets to mount as files in all pods, such as "
    "`name:/directory,other:/directory2`.",
)
KUBERNETES_ENV_SECRETS: ConfigOption[list[str] | None] = _option(
    "kubernetes.env.secretKeyRef", _LIST, None,
    description="Secrets to expose as environment variables in all pods, separated by semicolons. "
    "For example, `env:DB_PASSWORD,secret:db,key:password` sets `DB_PASSWORD` to the key "
    "`password` of the Secret `db`.",
)

# ------------------------------------------------------------------------- Kubernetes pod resources
_section = "Kubernetes pod resources"

KUBERNETES_JOBMANAGER_REPLICAS: ConfigOption[int] = _option(
    "kubernetes.jobmanager.replicas", _INTEGER, 1, minimum=1,
    description="Number of JobManager pods. One pod is the leader, and the others are on standby. "
    "More than one pod requires `high-availability.type: kubernetes`. If a single JobManager pod "
    "fails, Kubernetes replaces it after a few seconds.",
)
KUBERNETES_JOBMANAGER_CPU: ConfigOption[float] = _option(
    "kubernetes.jobmanager.cpu.amount", _FLOAT, 1.0, minimum=0.001,
    old=("kubernetes.jobmanager.cpu",),
    description="CPU cores that the JobManager's pod requests.",
)
KUBERNETES_TASKMANAGER_CPU: ConfigOption[float | None] = _option(
    "kubernetes.taskmanager.cpu.amount", _FLOAT, None, minimum=0.001,
    old=("kubernetes.taskmanager.cpu",),
    description="CPU cores that a TaskManager's pod requests. Defaults to the number of slots.",
)
KUBERNETES_JOBMANAGER_CPU_LIMIT: ConfigOption[float] = _option(
    "kubernetes.jobmanager.cpu.limit-factor", _FLOAT, 1.0, minimum=1,
    description="CPU limit of the JobManager's pod, as a multiple of its request.",
)
KUBERNETES_TASKMANAGER_CPU_LIMIT: ConfigOption[float] = _option(
    "kubernetes.taskmanager.cpu.limit-factor", _FLOAT, 1.0, minimum=1,
    description="CPU limit of a TaskManager's pod, as a multiple of its request.",
)
KUBERNETES_JOBMANAGER_MEMORY_LIMIT: ConfigOption[float] = _option(
    "kubernetes.jobmanager.memory.limit-factor", _FLOAT, 1.0, minimum=1,
    description="Memory limit of the JobManager's pod, as a multiple of "
    "`jobmanager.memory.process.size`.",
)
KUBERNETES_TASKMANAGER_MEMORY_LIMIT: ConfigOption[float] = _option(
    "kubernetes.taskmanager.memory.limit-factor", _FLOAT, 1.0, minimum=1,
    description="Memory limit of a TaskManager's pod, as a multiple of "
    "`taskmanager.memory.process.size`.",
)

# ------------------------------------------------ Kubernetes pod metadata, scheduling and templates
_section = "Kubernetes pod metadata, scheduling and templates"

KUBERNETES_JOBMANAGER_LABELS: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.jobmanager.labels", _MAP, None,
    description="Additional labels of the JobManager's pod, such as `team:data,stage:test`.",
)
KUBERNETES_TASKMANAGER_LABELS: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.taskmanager.labels", _MAP, None,
    description="Additional labels of TaskManager pods.",
)
KUBERNETES_JOBMANAGER_ANNOTATIONS: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.jobmanager.annotations", _MAP, None,
    description="Annotations of the JobManager's pod.",
)
KUBERNETES_TASKMANAGER_ANNOTATIONS: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.taskmanager.annotations", _MAP, None,
    description="Annotations of TaskManager pods.",
)
KUBERNETES_JOBMANAGER_NODES: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.jobmanager.node-selector", _MAP, None,
    description="Labels of the nodes on which the JobManager may run.",
)
KUBERNETES_TASKMANAGER_NODES: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.taskmanager.node-selector", _MAP, None,
    description="Labels of the nodes on which TaskManagers may run.",
)
KUBERNETES_JOBMANAGER_TOLERATIONS: ConfigOption[list[str] | None] = _option(
    "kubernetes.jobmanager.tolerations", _LIST, None,
    description="Tolerations of the JobManager's pod, separated by semicolons. An example of one "
    "toleration is `key:gpu,operator:Exists,effect:NoSchedule`.",
)
KUBERNETES_TASKMANAGER_TOLERATIONS: ConfigOption[list[str] | None] = _option(
    "kubernetes.taskmanager.tolerations", _LIST, None,
    description="Tolerations of TaskManager pods, in the format of "
    "`kubernetes.jobmanager.tolerations`.",
)
KUBERNETES_TEMPLATE: ConfigOption[str | None] = _option(
    "kubernetes.pod-template-file.default", _STRING, None, old=("kubernetes.pod-template-file",),
    description="YAML pod template for all pods. flowyarn runs in the container named "
    "`flow-main-container` or `flink-main-container`.",
)
KUBERNETES_JOBMANAGER_TEMPLATE: ConfigOption[str | None] = _option(
    "kubernetes.pod-template-file.jobmanager", _STRING, None,
    description="Pod template for the JobManager.",
)
KUBERNETES_TASKMANAGER_TEMPLATE: ConfigOption[str | None] = _option(
    "kubernetes.pod-template-file.taskmanager", _STRING, None,
    description="Pod template for TaskManagers.",
)

# ------------------------------------------------------------- Checkpointing options without effect
_section = "Checkpointing options without effect"

_UNALIGNED = ("flowyarn has no unaligned checkpoints, and instead keeps barrier alignment short by "
"buffering little data between tasks")
for _name, _kind, _value, _reason, _old in (
    ("max-concurrent-checkpoints", _INTEGER, 1,
     "only one checkpoint runs at a time, so the limit is never exceeded", ()),
    ("checkpoints-after-tasks-finish", _BOOLEAN, True,
     "checkpointing always continues after some tasks have finished",
     ("execution.checkpointing.checkpoints-after-tasks-finish.enabled",)),
    ("unaligned.enabled", _BOOLEAN, False, _UNALIGNED, ("execution.checkpointing.unaligned",)),
    ("unaligned.forced", _BOOLEAN, False, _UNALIGNED, ()),
    ("aligned-checkpoint-timeout", _DURATION, _ms(0), _UNALIGNED,
     ("execution.checkpointing.alignment-timeout",)),
):
    _option(f"execution.checkpointing.{_name}", _kind, _value, "A Flink checkpointing option.",
            old=_old,
            no_effect=_reason)

# ------------------------------------------------------------------- PyFlink options without effect
_section = "PyFlink options without effect"

_TUNING = "flowyarn has no separate Python worker processes to tune"
for _key, _type, _default in (
    ("python.execution-mode", _STRING, "process"),
    ("python.fn-execution.bundle.size", _INTEGER, 1000),
    ("python.fn-execution.bundle.time", _INTEGER, 1000),
    ("python.fn-execution.memory.managed", _BOOLEAN, True),
    ("python.operator-chaining.enabled", _BOOLEAN, True),
    ("python.state.cache-size", _INTEGER, 1000),
    ("python.map-state.read-cache-size", _INTEGER, 1000),
    ("python.map-state.write-cache-size", _INTEGER, 1000),
    ("python.map-state.iterate-response-batch-size", _INTEGER, 1000),
    ("python.metric.enabled", _BOOLEAN, True),
    ("python.systemenv.enabled", _BOOLEAN, True),
):
    _option(_key, _type, _default, "Tunes PyFlink's Python workers.", no_effect=_TUNING)

# ---------------------------------------------------------------------- Java options without effect
_section = "Java options without effect"

CLOSURE_CLEANER: ConfigOption[str] = _option(
    "pipeline.closure-cleaner-level", _ENUM, "RECURSIVE",
    choices=("NONE", "TOP_LEVEL", "RECURSIVE"),
    no_effect="Python closures do not need cleaning",
    description="Level of Flink's Java closure cleaner.",
)
_JARS = "flowyarn has no JVM, and features that require a JAR are rejected when used"
JARS: ConfigOption[list[str] | None] = _option(
    "pipeline.jars", _LIST, None, description="JAR files of a job.", no_effect=_JARS,
)
CLASSPATHS: ConfigOption[list[str] | None] = _option(
    "pipeline.classpaths", _LIST, None, description="Classpaths of a job.", no_effect=_JARS,
)
_JAVA = "it configures Java serializers, and flowyarn has no JVM"
FORCE_KRYO: ConfigOption[bool] = _option(
    "pipeline.force-kryo", _BOOLEAN, False,
    description="Whether Kryo serializes POJOs.", no_effect=_JAVA,
)
FORCE_AVRO: ConfigOption[bool] = _option(
    "pipeline.force-avro", _BOOLEAN, False,
    description="Whether Avro serializes POJOs.", no_effect=_JAVA,
)
DEFAULT_KRYO: ConfigOption[dict[str, str] | None] = _option(
    "pipeline.default-kryo-serializers", _MAP, None,
    description="Kryo's default serializers by class.", no_effect=_JAVA,
)
KRYO_SERIALIZERS: ConfigOption[dict[str, str] | None] = _option(
    "pipeline.registered-kryo-serializers", _MAP, None,
    description="Kryo's serializers by registered class.", no_effect=_JAVA,
)
KRYO_TYPES: ConfigOption[list[str] | None] = _option(
    "pipeline.registered-kryo-types", _LIST, None,
    description="Classes registered with Kryo.", no_effect=_JAVA,
)
POJO_TYPES: ConfigOption[list[str] | None] = _option(
    "pipeline.registered-pojo-types", _LIST, None,
    description="Classes registered as POJOs.", no_effect=_JAVA,
)
AUTO_TYPE_REGISTRATION: ConfigOption[bool] = _option(
    "pipeline.auto-type-registration", _BOOLEAN, True,
    description="Whether types are registered with Kryo.", no_effect=_JAVA,
)

# --------------------------------------------------------------------- Other options without effect
_section = "Other options without effect"

WEB_SUBMIT: ConfigOption[bool] = _option(
    "web.submit.enable", _BOOLEAN, True, old=("jobmanager.web.submit.enable",),
    description="Whether programs can be uploaded in the web UI.",
    no_effect="programs can only be submitted with `flow run`",
)
ASK_TIMEOUT: ConfigOption[Duration] = _option(
    "pekko.ask.timeout", _DURATION, _s(10), old=("akka.ask.timeout",),
    description="Timeout for RPC calls between Flink processes.",
    no_effect="flowyarn does not use Pekko",
)
EXECUTION_MODE: ConfigOption[str] = _option(
    "execution-config.execution-mode", _ENUM, "PIPELINED",
    choices=("PIPELINED", "PIPELINED_FORCED", "BATCH", "BATCH_FORCED"),
    description="Data exchange mode, as set by `ExecutionConfig.set_execution_mode()`.",
    no_effect="`execution.batch-shuffle-mode` selects the data exchange",
)
INPUT_DEPENDENCY: ConfigOption[str] = _option(
    "execution-config.input-dependency-constraint", _ENUM, "ANY", choices=("ANY", "ALL"),
    description="Whether Flink schedules a task when any or all of its inputs are ready.",
    no_effect="the shuffle mode determines when tasks start",
)
CANCELLATION_INTERVAL: ConfigOption[Duration] = _option(
    "task.cancellation.interval", _DURATION, _s(30),
    old=("task.cancellation-interval",),
    no_effect="flowyarn kills a canceled task after `task.cancellation.grace`",
    description="Interval between attempts to interrupt a task.",
)
CANCELLATION_TIMEOUT: ConfigOption[Duration] = _option(
    "task.cancellation.timeout", _DURATION, _min(3),
    no_effect="flowyarn kills a canceled task after `task.cancellation.grace`",
    description="Time after which a task that cannot be canceled causes a fatal error.",
)
# fmt: on


def all_options() -> list[ConfigOption[Any]]:
    """Return all supported options, in the order of docs/reference/configuration.md."""
    return list(_all.values())
