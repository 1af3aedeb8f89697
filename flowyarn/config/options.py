"""Definitions of all configuration options, with their types, defaults and descriptions.

Options that also exist in Flink use Flink's keys and units. Unsupported Flink options are listed in
`flink_keys.txt`, so that setting one is an error instead of being ignored (`config/check.py`).

`python -m flowyarn.config.options` generates docs/reference/configuration.md.
"""

from __future__ import annotations

from typing import Any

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
# ------------------------------------------------------------------------------------------- jobs
_section = "Jobs"

PARALLELISM_DEFAULT: ConfigOption[int] = _option(
    "parallelism.default", _INTEGER, 1, minimum=1,
    description="Parallelism of operators for which the program says none.",
)
MAX_PARALLELISM: ConfigOption[int] = _option(
    "pipeline.max-parallelism", _INTEGER, -1,
    description="Number of key groups of operators for which the program says none; -1 derives it "
    "from each operator's parallelism (128 at least). At most 32768.",
)
PIPELINE_NAME: ConfigOption[str | None] = _option(
    "pipeline.name", _STRING, None,
    description="Name of the job where `execute()` is given none.",
)
OPERATOR_CHAINING: ConfigOption[bool] = _option(
    "pipeline.operator-chaining.enabled", _BOOLEAN, True, old=("pipeline.operator-chaining",),
    description="Whether operators that can are run in one task, without an exchange between them.",
)
OBJECT_REUSE: ConfigOption[bool] = _option(
    "pipeline.object-reuse", _BOOLEAN, False,
    description="Promises that no function changes a record or a value of state after it was given "
    "it, or gave it. Then nothing is copied: faster for records that can be changed (dicts, lists, "
    "Rows, objects), and wrong results where the promise is broken.",
)
AUTO_WATERMARK_INTERVAL: ConfigOption[Duration] = _option(
    "pipeline.auto-watermark-interval", _DURATION, _ms(200),
    description="How often periodic watermark generators are asked; 0 never asks them.",
)
GLOBAL_JOB_PARAMETERS: ConfigOption[dict[str, str] | None] = _option(
    "pipeline.global-job-parameters", _MAP, None,
    description="Parameters of the program's own, shown with the job and readable in functions.",
)
AUTO_GENERATE_UIDS: ConfigOption[bool] = _option(
    "pipeline.auto-generate-uids", _BOOLEAN, True,
    description="Whether operators without `uid` get an id from their place in the graph. Off, "
    "such an operator is an error: state is found again by these ids.",
)
CLOSURE_CLEANER: ConfigOption[str] = _option(
    "pipeline.closure-cleaner-level", _ENUM, "RECURSIVE",
    choices=("NONE", "TOP_LEVEL", "RECURSIVE"),
    no_effect="Python functions need no cleaning",
    description="How thoroughly Java closures are cleaned.",
)
GENERIC_TYPES: ConfigOption[bool] = _option(
    "pipeline.generic-types", _BOOLEAN, True,
    description="Whether operators may make records of which no type is known, and which can only "
    "be pickled. Off, such an operator is an error.",
)
RUNTIME_MODE: ConfigOption[str] = _option(
    "execution.runtime-mode", _ENUM, "STREAMING", choices=("STREAMING", "BATCH", "AUTOMATIC"),
    description="STREAMING emits every change of a result, BATCH final results only; AUTOMATIC is "
    "BATCH where all sources are bounded.",
)
SORTED_INPUTS: ConfigOption[bool] = _option(
    "execution.sorted-inputs.enabled", _BOOLEAN, True,
    description="Whether in BATCH mode a keyed operator gets its records key by key, and of each "
    "key by time. Off (with the batch state backend), it gets them as they come, and timers fire "
    "at the end of the whole input.",
)
SORTED_INPUTS_MEMORY: ConfigOption[int] = _option(
    "execution.sorted-inputs.memory", _MEMORY, 128 * _MB, minimum=1,
    description="Memory in which a subtask of such an operator sorts its records, about; what is "
    "more is kept in temporary files meanwhile.",
)
BATCH_STATE_BACKEND: ConfigOption[bool] = _option(
    "execution.batch-state-backend.enabled", _BOOLEAN, True,
    description="Whether in BATCH mode a key's timers fire and its state is forgotten when its "
    "records are through. Needs sorted inputs.",
)
INTERLEAVE_TIMERS: ConfigOption[bool] = _option(
    "execution.batch.interleave-timers", _BOOLEAN, False,
    description="Whether in BATCH mode the event-time timers of a key fire between its records, as "
    "in a stream that is never late; else they do when its records are through, as in Flink.",
)
BUFFER_TIMEOUT_ENABLED: ConfigOption[bool] = _option(
    "execution.buffer-timeout.enabled", _BOOLEAN, True,
    description="Whether records leave after `execution.buffer-timeout.interval` even if their "
    "batch is not full.",
)
BUFFER_TIMEOUT: ConfigOption[Duration] = _option(
    "execution.buffer-timeout.interval", _DURATION, _ms(100), old=("execution.buffer-timeout",),
    description="How long a record waits at most for its batch to fill. A task that has nothing "
    "else to do sends at once.",
)
RESTART_STRATEGY: ConfigOption[str | None] = _option(
    "restart-strategy.type", _STRING, None,
    old=("restart-strategy",),
    choices=("none", "off", "disable", "fixed-delay", "failure-rate", "exponential-delay"),
    description="Whether a job that fails is restarted, and how often. It goes on from its last "
    "checkpoint; without one it begins anew. By default jobs with checkpoints are restarted "
    "(exponential-delay), others are not. What the job says counts before what the cluster does.",
)
FAILOVER_STRATEGY: ConfigOption[str] = _option(
    "jobmanager.execution.failover-strategy", _STRING, "region", choices=("region", "full"),
    description="What of a job is restarted: region, what exchanges records with the part that "
    "failed; or full, all of it. Jobs with keys, and those whose sinks commit, are one region.",
)
RESTART_ATTEMPTS: ConfigOption[int] = _option(
    "restart-strategy.fixed-delay.attempts", _INTEGER, 1, minimum=0,
    description="How often `fixed-delay` restarts a job before it fails.",
)
RESTART_DELAY: ConfigOption[Duration] = _option(
    "restart-strategy.fixed-delay.delay", _DURATION, _s(1),
    description="How long `fixed-delay` waits before each restart.",
)
RESTART_RATE_FAILURES: ConfigOption[int] = _option(
    "restart-strategy.failure-rate.max-failures-per-interval", _INTEGER, 1, minimum=0,
    description="How many failures within the interval `failure-rate` survives.",
)
RESTART_RATE_INTERVAL: ConfigOption[Duration] = _option(
    "restart-strategy.failure-rate.failure-rate-interval", _DURATION, _min(1),
    description="The interval in which `failure-rate` counts failures.",
)
RESTART_RATE_DELAY: ConfigOption[Duration] = _option(
    "restart-strategy.failure-rate.delay", _DURATION, _s(1),
    description="How long `failure-rate` waits before each restart.",
)
RESTART_BACKOFF: ConfigOption[Duration] = _option(
    "restart-strategy.exponential-delay.initial-backoff", _DURATION, _s(1),
    description="How long `exponential-delay` waits before the first restart.",
)
RESTART_BACKOFF_MAX: ConfigOption[Duration] = _option(
    "restart-strategy.exponential-delay.max-backoff", _DURATION, _min(1),
    description="How long `exponential-delay` waits at most.",
)
RESTART_BACKOFF_MULTIPLIER: ConfigOption[float] = _option(
    "restart-strategy.exponential-delay.backoff-multiplier", _FLOAT, 1.5, minimum=1,
    description="How many times longer `exponential-delay` waits each time.",
)
RESTART_BACKOFF_RESET: ConfigOption[Duration] = _option(
    "restart-strategy.exponential-delay.reset-backoff-threshold", _DURATION, Duration.of_hours(1),
    description="After so long without a failure `exponential-delay` begins with the first wait "
    "again, and counts its attempts anew.",
)
RESTART_JITTER: ConfigOption[float] = _option(
    "restart-strategy.exponential-delay.jitter-factor", _FLOAT, 0.1, minimum=0, maximum=1,
    description="By which share of itself each wait of `exponential-delay` varies, so that jobs "
    "do not all restart at the same moment.",
)
RESTART_BACKOFF_ATTEMPTS: ConfigOption[int | None] = _option(
    "restart-strategy.exponential-delay.attempts-before-reset-backoff", _INTEGER, None, minimum=0,
    description="How often `exponential-delay` restarts a job before it fails; by default there "
    "is no limit.",
)
STATE_BACKEND: ConfigOption[str] = _option(
    "state.backend.type", _STRING, "hashmap", old=("state.backend",),
    choices=("hashmap", "rocksdb"),
    description="Where keyed state lives: `hashmap` keeps it in memory, `rocksdb` on local "
    "disk.",
)
ROCKSDB_MEMORY: ConfigOption[int] = _option(
    "state.backend.rocksdb.memory.fixed-per-slot", _MEMORY, 128 * _MB, minimum=8 * _MB,
    description="Memory of all RocksDB databases of a slot: blocks in cache and write buffers. "
    "Objects cached in front of them take up to a quarter as much in addition.",
)
ROCKSDB_WRITE_BUFFER_RATIO: ConfigOption[float] = _option(
    "state.backend.rocksdb.memory.write-buffer-ratio", _FLOAT, 0.5,
    description="What part of RocksDB's memory write buffers may take.",
)
ROCKSDB_LOCAL_DIR: ConfigOption[str | None] = _option(
    "state.backend.rocksdb.localdir", _STRING, None,
    description="Local directory in which RocksDB keeps its files, or several, separated by "
    "commas, "
    "which databases get in turn; made where missing. The slot's work directory when not set. The "
    "files are removed when the job ends.",
)
SINK_COMMIT_INTERVAL: ConfigOption[Duration] = _option(
    "sink.commit-interval", _DURATION, _min(1),
    description="How often sinks that show whole results only (files) complete what they have of a "
    "stream without an end, where the job has no checkpoints.",
)

# ------------------------------------------------------------------------------------ checkpoints
_section = "Checkpoints"

CHECKPOINT_INTERVAL: ConfigOption[Duration | None] = _option(
    "execution.checkpointing.interval", _DURATION, None, minimum=_ms(CHECKPOINT_TIME_MIN_MS),
    description="How often a checkpoint is taken; none are where this is not set. A job that has "
    "checkpoints is restarted after failures (`restart-strategy.type`).",
)
CHECKPOINT_MODE: ConfigOption[str] = _option(
    "execution.checkpointing.mode", _ENUM, "EXACTLY_ONCE",
    choices=("EXACTLY_ONCE", "AT_LEAST_ONCE"),
    description="Whether each record counts once in state after a failure, or at least once: then "
    "no input waits for the barriers of others.",
)
CHECKPOINT_TIMEOUT: ConfigOption[Duration] = _option(
    "execution.checkpointing.timeout", _DURATION, _min(10), minimum=_ms(CHECKPOINT_TIME_MIN_MS),
    description="After what time a checkpoint that is not complete is given up.",
)
CHECKPOINT_MIN_PAUSE: ConfigOption[Duration] = _option(
    "execution.checkpointing.min-pause", _DURATION, _ms(0),
    description="Time that is left between the end of a checkpoint and the next one's start.",
)
CHECKPOINT_FAILURES: ConfigOption[int] = _option(
    "execution.checkpointing.tolerable-failed-checkpoints", _INTEGER, 0, minimum=0,
    description="How many checkpoints in a row may fail before the job does.",
)
CHECKPOINT_PERMISSIONS: ConfigOption[str] = _option(
    "execution.checkpointing.permissions", _ENUM, "700", choices=("700", "750", "755", "770"),
    description="Octal permissions of the directories of a job's checkpoints, savepoints and "
    "dead-letter records. Their files get the same read permissions. Object stores ignore this.",
)
CHECKPOINT_DIR: ConfigOption[str | None] = _option(
    "execution.checkpointing.dir", _STRING, None,
    old=("state.checkpoints.dir", "state.backend.fs.checkpointdir"),
    description="Directory of checkpoints: a path or URL (hdfs://, s3:// ...) that all machines "
    "reach. Not set: on YARN `.flowyarn/checkpoints` in the user's home directory on HDFS, on one "
    "machine a directory among the temporary files; on several without a shared directory, the "
    "JobManager keeps up to 5 MiB of state a task.",
)
CHECKPOINT_STORAGE: ConfigOption[str | None] = _option(
    "execution.checkpointing.storage", _STRING, None, old=("state.checkpoint-storage",),
    choices=("filesystem", "jobmanager"),
    description="`jobmanager`: state travels to the JobManager, which keeps up to 5 MiB a task "
    "(`execution.checkpointing.jobmanager-max-state-size`).",
)
CHECKPOINT_JOBMANAGER_BYTES: ConfigOption[int] = _option(
    "execution.checkpointing.jobmanager-max-state-size", _MEMORY, 5 * _MB, minimum=1,
    description="How much state a task may have where it travels to the JobManager; with more, "
    "checkpoints fail. Above 32 MiB it counts as 32 MiB.",
)
CHECKPOINTS_RETAINED: ConfigOption[int] = _option(
    "execution.checkpointing.num-retained", _INTEGER, 1, minimum=1,
    old=("state.checkpoints.num-retained",),
    description="How many complete checkpoints are kept.",
)
CHECKPOINTS_INCREMENTAL: ConfigOption[bool] = _option(
    "execution.checkpointing.incremental", _BOOLEAN, False, old=("state.backend.incremental",),
    description="Whether a checkpoint stores only those of RocksDB's files that earlier ones have "
    "not. Savepoints hold all state, and so do checkpoints of the backend `hashmap`, and those "
    "where no directory is set that all machines reach.",
)
CHECKPOINT_RETENTION: ConfigOption[str | None] = _option(
    "execution.checkpointing.externalized-checkpoint-retention", _ENUM, None,
    choices=("DELETE_ON_CANCELLATION", "RETAIN_ON_CANCELLATION", "NO_EXTERNALIZED_CHECKPOINTS"),
    description="Whether the last checkpoints outlive a job that was cancelled (RETAIN_ON_...), or "
    "one that failed (both but NO_...; also when not set). Those of a job that was suspended stay.",
)
CHECKPOINTS_LEFT_MAX: ConfigOption[int] = _option(
    "execution.checkpointing.default-dir.max-size", _MEMORY, 10 << 30, minimum=0,
    description="What jobs that have ended may leave of checkpoints, together, on a local disk, "
    "where `execution.checkpointing.dir` is not set. The oldest go first.",
)
SAVEPOINT_DIR: ConfigOption[str | None] = _option(
    "execution.checkpointing.savepoint-dir", _STRING, None,
    old=("state.savepoints.dir", "savepoints.state.backend.fs.dir"),
    description="Directory of savepoints whose command names none: a path or URL that the "
    "JobManager "
    "reaches. Not set: on YARN `.flowyarn/savepoints` in the user's home directory on HDFS.",
)
CHECKPOINT_INLINE_BYTES: ConfigOption[int] = _option(
    "execution.checkpointing.data-inline-threshold", _MEMORY, 20 * 1024, minimum=0, maximum=_MB,
    old=("state.storage.fs.memory-threshold", "state.backend.fs.memory-threshold"),
    description="State of a task up to this size goes into the checkpoint's metadata instead of a "
    "file of its own.",
)
RECOVERY_PATH: ConfigOption[str | None] = _option(
    "execution.state-recovery.path", _STRING, None, old=("execution.savepoint.path",),
    description="Directory of the savepoint or checkpoint that a job starts from (`-s`), or that "
    "of a "
    "job's checkpoints, for its newest.",
)
LOST_JOB: ConfigOption[str] = _option(
    "execution.state-recovery.lost-job", _ENUM, "refuse", choices=("refuse", "resume", "ignore"),
    description="What a new job does if a job of the same name was lost with its YARN application: "
    "fail, resume from that job's last checkpoint, or start fresh.",
)
DEAD_LETTER_PATH: ConfigOption[str | None] = _option(
    "execution.state-recovery.dead-letter-path", _STRING, None,
    description="Directory with the records that an earlier job has put aside, to be given to the "
    "functions of the one that goes on from its savepoint. `flow run --reprocess-dead-letters "
    "JOB` sets it.",
)
IGNORE_UNCLAIMED_STATE: ConfigOption[bool] = _option(
    "execution.state-recovery.ignore-unclaimed-state", _BOOLEAN, False,
    old=("execution.savepoint.ignore-unclaimed-state",),
    description="Whether the job may start without the state of operators that the program does "
    "not have any more (`-n`).",
)
CLAIM_MODE: ConfigOption[str] = _option(
    "execution.state-recovery.claim-mode", _ENUM, "NO_CLAIM", choices=("NO_CLAIM",),
    old=("execution.savepoint-restore-mode",),
    no_effect="the checkpoint that a job starts from is never changed",
    description="Who owns the checkpoint that a job starts from (`-cm`).",
)
_UNALIGNED = "barriers are aligned, and pass all the same: little waits for a slow task"
for _name, _kind, _value, _why, _old in (
    ("max-concurrent-checkpoints", _INTEGER, 1,
     "one checkpoint is taken at a time, which never breaks that limit", ()),
    ("checkpoints-after-tasks-finish", _BOOLEAN, True,
     "checkpoints always go on when some tasks have finished",
     ("execution.checkpointing.checkpoints-after-tasks-finish.enabled",)),
    ("unaligned.enabled", _BOOLEAN, False, _UNALIGNED, ("execution.checkpointing.unaligned",)),
    ("unaligned.forced", _BOOLEAN, False, _UNALIGNED, ()),
    ("aligned-checkpoint-timeout", _DURATION, _ms(0), _UNALIGNED,
     ("execution.checkpointing.alignment-timeout",)),
):
    _option(f"execution.checkpointing.{_name}", _kind, _value, "See Flink.", old=_old,
            no_effect=_why)

# ---------------------------------------------------------------------------------------- scaling
_section = "Scaling"

SCHEDULER_MODE: ConfigOption[str | None] = _option(
    "scheduler-mode", _ENUM, None, choices=("REACTIVE",),
    description="REACTIVE: a job has as many subtasks as there are slots, whatever parallelism it "
    "was started with, and is rescaled when TaskManagers come or go.",
)
SCALING_INTERVAL_MIN: ConfigOption[Duration] = _option(
    "jobmanager.adaptive-scheduler.scaling-interval.min", _DURATION, _s(30),
    description="The least time between two rescalings of a REACTIVE job that runs.",
)
AUTOSCALER_ENABLED: ConfigOption[bool] = _option(
    "job.autoscaler.enabled", _BOOLEAN, False,
    description="Whether a job's parallelism follows its load. Needs checkpoints.",
)
AUTOSCALER_WINDOW: ConfigOption[Duration] = _option(
    "job.autoscaler.metrics.window", _DURATION, _min(15),
    description="Over what time the load is measured.",
)
AUTOSCALER_STABILIZATION: ConfigOption[Duration] = _option(
    "job.autoscaler.stabilization.interval", _DURATION, _min(5),
    description="How long after each (re)start nothing is measured.",
)
AUTOSCALER_TARGET: ConfigOption[float] = _option(
    "job.autoscaler.target.utilization", _FLOAT, 0.7, minimum=0.05, maximum=1,
    description="The share of its time that the busiest subtask is to work.",
)
AUTOSCALER_BOUNDARY: ConfigOption[float] = _option(
    "job.autoscaler.target.utilization.boundary", _FLOAT, 0.3, minimum=0, maximum=1,
    description="How far the load may be from that before the job is rescaled.",
)
AUTOSCALER_MIN: ConfigOption[int] = _option(
    "job.autoscaler.vertex.min-parallelism", _INTEGER, 1, minimum=1,
    description="The least parallelism it gives.",
)
AUTOSCALER_MAX: ConfigOption[int] = _option(
    "job.autoscaler.vertex.max-parallelism", _INTEGER, 200, minimum=1,
    description="The greatest parallelism it gives. On YARN that many slots are asked for.",
)
AUTOSCALER_GRACE: ConfigOption[Duration] = _option(
    "job.autoscaler.scale-up.grace-period", _DURATION, Duration.of_hours(1),
    description="How long after a step up there is none down, and after one for which the slots "
    "did not come no other one up.",
)
AUTOSCALER_UP_MAX: ConfigOption[float] = _option(
    "job.autoscaler.scale-up.max-factor", _FLOAT, 1.0, minimum=0.01,
    description="How much is added at once at most, as a share of the parallelism: 1.0 doubles it; "
    "in Flink there is no limit by default.",
)
AUTOSCALER_DOWN_MAX: ConfigOption[float] = _option(
    "job.autoscaler.scale-down.max-factor", _FLOAT, 0.6, minimum=0.01, maximum=1,
    description="How much is taken away at once at most, as a share of the parallelism.",
)
AUTOSCALER_CATCH_UP: ConfigOption[Duration] = _option(
    "job.autoscaler.catch-up.duration", _DURATION, _min(30),
    description="Within what time records are to be processed that wait in Kafka; 0: they do not "
    "count.",
)

# ------------------------------------------------------------------------------------- submission
_section = "Submitting jobs"

TARGET: ConfigOption[str | None] = _option(
    "execution.target", _STRING, None,
    description="Where a job runs: `local` in the program's own process, `remote` on the cluster "
    "at `rest.address`, `yarn-session` on the application `yarn.application.id`, `yarn-per-job` "
    "and `yarn-application` on a cluster of its own (`-t`).",
)
ATTACHED: ConfigOption[bool] = _option(
    "execution.attached", _BOOLEAN, False,
    description="Whether `execute()` waits for the job's end: true for `flow run` unless `-d` or "
    "this says otherwise. An embedded job is always waited for.",
)
SHUTDOWN_ON_ATTACHED_EXIT: ConfigOption[bool] = _option(
    "execution.shutdown-on-attached-exit", _BOOLEAN, False,
    description="Whether a job ends when the attached client that submitted it does (`-sae`).",
)
CLIENT_TIMEOUT: ConfigOption[Duration] = _option(
    "client.timeout", _DURATION, _min(1), old=("akka.client.timeout",),
    description="How long a client waits for the cluster's answer.",
)
CLIENT_HEARTBEAT_INTERVAL: ConfigOption[Duration] = _option(
    "client.heartbeat.interval", _DURATION, _s(30),
    description="Interval of the heartbeats of a client whose job ends with it: a query, or an "
    "attached job with `-sae`.",
)
CLIENT_HEARTBEAT_TIMEOUT: ConfigOption[Duration] = _option(
    "client.heartbeat.timeout", _DURATION, _min(3),
    description="How long such a client may be silent before its job is suspended; counts where "
    "the JobManager runs.",
)

# ----------------------------------------------------------------------------------------- python
_section = "Python"

PYTHON_EXECUTABLE: ConfigOption[str | None] = _option(
    "python.executable", _STRING, None,
    description="Interpreter that runs the job's tasks (`-pyexec`); by default the cluster's own.",
)
PYTHON_CLIENT_EXECUTABLE: ConfigOption[str | None] = _option(
    "python.client.executable", _STRING, None,
    description="Interpreter that runs the program itself (`-pyclientexec`); by default flow's.",
)
PYTHON_FILES: ConfigOption[str | None] = _option(
    "python.files", _STRING, None,
    description="Files and directories put on the tasks' path (`-pyfs`), separated by commas.",
)
PYTHON_ARCHIVES: ConfigOption[str | None] = _option(
    "python.archives", _STRING, None,
    description="Archives unpacked for the tasks (`-pyarch`): `a.zip,b.tar.gz#directory`.",
)
PYTHON_REQUIREMENTS: ConfigOption[str | None] = _option(
    "python.requirements", _STRING, None,
    description="requirements.txt of the tasks (`-pyreq`), with `#directory` of downloaded "
    "packages.",
)
PYTHON_PATH: ConfigOption[str | None] = _option(
    "python.pythonpath", _STRING, None,
    description="Further entries of the tasks' path (`-pypath`), separated by colons.",
)
VECTORIZATION: ConfigOption[bool] = _option(
    "python.vectorization.enabled", _BOOLEAN, True,
    description="Whether functions of `map`, `filter` and `reduce` that only compute (as "
    "`lambda r: (r[0], r[1] * 1.8 + 32)`) are carried out on whole columns, where records come so. "
    "Results are the same, to the bit.",
)
_TUNING = "there are no Python worker processes beside the engine to tune"
for _key, _type, _default in (
    ("python.execution-mode", _STRING, "process"),
    ("python.fn-execution.bundle.size", _INTEGER, 1000),
    ("python.fn-execution.bundle.time", _INTEGER, 1000),
    ("python.fn-execution.arrow.batch.size", _INTEGER, 1000),
    ("python.fn-execution.memory.managed", _BOOLEAN, True),
    ("python.operator-chaining.enabled", _BOOLEAN, True),
    ("python.state.cache-size", _INTEGER, 1000),
    ("python.map-state.read-cache-size", _INTEGER, 1000),
    ("python.map-state.write-cache-size", _INTEGER, 1000),
    ("python.map-state.iterate-response-batch-size", _INTEGER, 1000),
    ("python.metric.enabled", _BOOLEAN, True),
    ("python.systemenv.enabled", _BOOLEAN, True),
):
    _option(_key, _type, _default, "Tunes PyFlink's Python processes.", no_effect=_TUNING)

# ------------------------------------------------------------------------------------- JobManager
_section = "JobManager"

JOBMANAGER_ADDRESS: ConfigOption[str | None] = _option(
    "jobmanager.rpc.address", _STRING, None,
    description="Host at which TaskManagers and clients reach the JobManager.",
)
JOBMANAGER_PORT: ConfigOption[int] = _option(
    "jobmanager.rpc.port", _INTEGER, 6123, minimum=0, maximum=PORT_MAX,
    description="Port of the JobManager's control connections; 0 takes a free one.",
)
JOBMANAGER_BIND_HOST: ConfigOption[str] = _option(
    "jobmanager.bind-host", _STRING, "127.0.0.1",
    description="Address at which the JobManager listens; 0.0.0.0 for all of the machine's.",
)
HEARTBEAT_INTERVAL: ConfigOption[Duration] = _option(
    "heartbeat.interval", _DURATION, _s(10),
    description="How often JobManager and TaskManager tell each other that they live.",
)
HEARTBEAT_TIMEOUT: ConfigOption[Duration] = _option(
    "heartbeat.timeout", _DURATION, _s(50),
    description="Silence after which the other is taken for dead; a process that dies breaks its "
    "connection, and is noticed at once.",
)
SLOT_REQUEST_TIMEOUT: ConfigOption[Duration] = _option(
    "slot.request.timeout", _DURATION, _min(5),
    description="How long a job waits for slots before it fails; of the job, else of the cluster.",
)
SLOTS_MAX: ConfigOption[int | None] = _option(
    "slotmanager.number-of-slots.max", _INTEGER, None, minimum=1,
    description="The most slots a cluster has; a TaskManager that would exceed it is refused.",
)
WORKER_IDLE_TIMEOUT: ConfigOption[Duration] = _option(
    "resourcemanager.taskmanager-timeout", _DURATION, _s(30),
    description="How long a TaskManager that YARN brought may be idle before it is given back, "
    "unless it is one of those that are kept (`-n`).",
)
WORKER_REGISTRATION_TIMEOUT: ConfigOption[Duration | None] = _option(
    "resourcemanager.taskmanager-registration.timeout", _DURATION, None,
    description="How long a TaskManager whose container YARN has started may take to register "
    "before another one is asked for; `taskmanager.registration.timeout` when not set.",
)
WORKER_FAILURE_RATE: ConfigOption[float] = _option(
    "resourcemanager.start-worker.max-failure-rate", _FLOAT, 10.0, minimum=0.0,
    description="How many TaskManagers may fail to start within a minute before the next ones are "
    "asked for with a pause.",
)
WORKER_RETRY_INTERVAL: ConfigOption[Duration] = _option(
    "resourcemanager.start-worker.retry-interval", _DURATION, _s(3),
    description="That pause.",
)
ATTEMPTS_HISTORY: ConfigOption[int] = _option(
    "jobmanager.execution.attempts-history-size", _INTEGER, 16,
    minimum=1,
    old=("job-manager.max-attempts-history-size",),
    description="How many earlier attempts of a subtask are remembered.",
)
JOBSTORE_MAX: ConfigOption[int] = _option(
    "jobstore.max-capacity", _INTEGER, 100, minimum=1,
    description="How many finished jobs the JobManager remembers.",
)
JOBSTORE_EXPIRATION_S: ConfigOption[int] = _option(
    "jobstore.expiration-time", _INTEGER, 3600, minimum=1,
    description="How long a finished job is remembered, in seconds.",
)

ARCHIVE_DIRECTORY: ConfigOption[str | None] = _option(
    "jobmanager.archive.fs.dir", _STRING, None,
    description="Directory to which a cluster archives each job that has ended, for the history "
    "server: `hdfs:///flowyarn/ended`.",
)

# --------------------------------------------------------------------------------- history server
_section = "History server"

HISTORY_DIRECTORIES: ConfigOption[str | None] = _option(
    "historyserver.archive.fs.dir", _STRING, None,
    description="Directories of archived jobs that the history server shows, with commas between; "
    "`jobmanager.archive.fs.dir` when not set. `flow list -a` looks there, too.",
)
HISTORY_REFRESH: ConfigOption[Duration] = _option(
    "historyserver.archive.fs.refresh-interval", _DURATION, _s(10), minimum=_s(1),
    description="How often it looks for new ones.",
)
HISTORY_RETAINED: ConfigOption[int] = _option(
    "historyserver.archive.retained-jobs", _INTEGER, -1, minimum=-1,
    description="Number of archives to retain in each directory. The history server deletes those "
    "of the jobs that ended first. -1 retains all archives.",
)
HISTORY_ADDRESS: ConfigOption[str] = _option(
    "historyserver.web.address", _STRING, "127.0.0.1",
    description="Address at which it listens; 0.0.0.0 for all of the machine's.",
)
HISTORY_PORT: ConfigOption[int] = _option(
    "historyserver.web.port", _INTEGER, 8082, minimum=0, maximum=PORT_MAX,
    description="Port at which it listens.",
)

# ------------------------------------------------------------------------------------ SQL gateway
_section = "SQL gateway"

GATEWAY_ADDRESS: ConfigOption[str] = _option(
    "sql-gateway.endpoint.rest.address", _STRING, "127.0.0.1",
    description="Address at which the SQL gateway listens; 0.0.0.0 for all of the machine's.",
)
GATEWAY_PORT: ConfigOption[int] = _option(
    "sql-gateway.endpoint.rest.port", _INTEGER, 8083, minimum=0, maximum=PORT_MAX,
    description="Port at which it listens.",
)
GATEWAY_TOKEN: ConfigOption[str | None] = _option(
    "sql-gateway.endpoint.rest.token", _STRING, None,
    description="Token that clients of the gateway must send, at least 32 random characters. By "
    "default it is derived from the cluster's secret. `flow sql-gateway token` prints it.",
)
GATEWAY_IDLE_TIMEOUT: ConfigOption[Duration] = _option(
    "sql-gateway.session.idle-timeout", _DURATION, _min(10),
    description="A session of which nothing is heard for so long is closed; 0: never.",
)
GATEWAY_SESSIONS_MAX: ConfigOption[int] = _option(
    "sql-gateway.session.max-num", _INTEGER, 1_000_000, minimum=0,
    description="How many sessions there may be; 0: any number.",
)

# ------------------------------------------------------------------------------ high availability
_section = "High availability"

HA_TYPE: ConfigOption[str] = _option(
    "high-availability.type", _ENUM, "NONE", old=("high-availability",),
    choices=("NONE", "zookeeper", "kubernetes"),
    description="`zookeeper` or, on Kubernetes, `kubernetes` (with a Lease) chooses one of several "
    "JobManagers; the others stand by. YARN recovers jobs without either, unless `NONE` is set "
    "explicitly.",
)
HA_STORAGE_DIR: ConfigOption[str | None] = _option(
    "high-availability.storageDir", _STRING, None,
    description="Path or URL of the job store, from which the next JobManager recovers the jobs. "
    "By default, a cluster that `flow cluster` starts uses `$FLOW_JOBS_DIR` (`~/.flowyarn/jobs`), "
    "and a YARN application uses its staging directory. Other clusters have no job store.",
)
HA_SKIP_JOB_RECOVERY: ConfigOption[bool] = _option(
    "high-availability.skip-job-recovery", _BOOLEAN, False,
    description="A JobManager that starts does not go on with the jobs that earlier ones have "
    "left: they are suspended, and their last checkpoints stay.",
)
HA_CLUSTER_ID: ConfigOption[str] = _option(
    "high-availability.cluster-id", _STRING, "/default",
    description="Tells clusters apart that have the same directory, or the same ZooKeeper.",
)
HA_PORT: ConfigOption[int] = _option(
    "high-availability.jobmanager.port", _INTEGER, 0, minimum=0, maximum=PORT_MAX,
    description="Port at which TaskManagers reach the JobManager that ZooKeeper has chosen, in "
    "place of `jobmanager.rpc.port`; 0 is any free one.",
)
HA_ZOOKEEPER_QUORUM: ConfigOption[str | None] = _option(
    "high-availability.zookeeper.quorum", _STRING, None,
    description="ZooKeeper's servers: `host1:2181,host2:2181`.",
)
HA_ZOOKEEPER_ROOT: ConfigOption[str] = _option(
    "high-availability.zookeeper.path.root", _STRING, "/flowyarn",
    description="Where ZooKeeper has what is flowyarn's.",
)
HA_ZOOKEEPER_TIMEOUT: ConfigOption[Duration] = _option(
    "high-availability.zookeeper.client.session-timeout", _DURATION, _s(10),
    description="How long a JobManager may be silent before ZooKeeper chooses another one. Its "
    "servers may set limits: 4 to 40 s are usual.",
)

HA_LEASE_DURATION: ConfigOption[Duration] = _option(
    "high-availability.kubernetes.leader-election.lease-duration", _DURATION, _s(15),
    description="How long a JobManager may be silent before another one leads, on Kubernetes.",
)
HA_LEASE_DEADLINE: ConfigOption[Duration] = _option(
    "high-availability.kubernetes.leader-election.renew-deadline", _DURATION, _s(15),
    description="How long the one that leads goes on without having renewed its Lease.",
)
HA_LEASE_RETRY: ConfigOption[Duration] = _option(
    "high-availability.kubernetes.leader-election.retry-period", _DURATION, _s(5),
    description="Pause between two attempts to renew or take it.",
)

# ------------------------------------------------------------------------------------ TaskManager
_section = "TaskManager"

TASK_SLOTS: ConfigOption[int] = _option(
    "taskmanager.numberOfTaskSlots", _INTEGER, 1, minimum=1,
    description="Slots of a TaskManager. Each is a process of its own and keeps one core busy. "
    "When not set, a standalone TaskManager has one for each core of its machine.",
)
TASKMANAGER_HOST: ConfigOption[str | None] = _option(
    "taskmanager.host", _STRING, None,
    description="Host under which other TaskManagers reach this one; found out when not set.",
)
TASKMANAGER_BIND_HOST: ConfigOption[str] = _option(
    "taskmanager.bind-host", _STRING, "127.0.0.1",
    description="Address at which slots listen for data; 0.0.0.0 for all of the machine's.",
)
TASKMANAGER_DATA_PORT: ConfigOption[list[int]] = _option(
    "taskmanager.data.port", _PORTS, [0],
    description="Ports on which slots listen for data. Each slot takes the first free port of a "
    "range such as `50100-50200`. A single port is that of the first slot, and the other slots use "
    "the following ports. 0 means any free port.",
)
TASKMANAGER_ID: ConfigOption[str | None] = _option(
    "taskmanager.resource-id", _STRING, None,
    description="Id of the TaskManager; made up (host, port, random) when not set.",
)
TASKMANAGER_REGISTRATION_TIMEOUT: ConfigOption[Duration] = _option(
    "taskmanager.registration.timeout", _DURATION, _min(5),
    old=("taskmanager.maxRegistrationDuration",),
    description="How long a TaskManager tries to reach its JobManager before it gives up and ends.",
)
TASKMANAGER_MEMORY: ConfigOption[int | None] = _option(
    "taskmanager.memory.process.size", _MEMORY, None, minimum=_MB,
    description="Memory of a TaskManager with all its slots. A slot whose processes exceed their "
    "share is killed, and its job told so. Without it nothing is limited; containers of YARN and "
    "Kubernetes get 384 MiB for each slot and 256 beside them, 1728 at least.",
)
TMP_DIRS: ConfigOption[str | None] = _option(
    "io.tmp.dirs", _STRING, None, old=("taskmanager.tmp.dirs",),
    description="Directories for temporary files, separated by commas or colons; the system's "
    "when not"
    " set.",
)
TIME_SLICE: ConfigOption[Duration] = _option(
    "task.time-slice", _DURATION, _ms(10),
    description="How long a task works before it looks at timers, barriers and other tasks of its "
    "slot; batches are cut so that it holds.",
)
BATCH_MAX_ROWS: ConfigOption[int] = _option(
    "task.batch.max-rows", _INTEGER, 1024, minimum=1,
    description="The most records that are given to an operator at once.",
)
CANCELLATION_GRACE: ConfigOption[Duration] = _option(
    "task.cancellation.grace", _DURATION, _ms(500),
    description="How long a cancelled task may take to close before its process is killed.",
)
KEEP_FAILED_CALLS: ConfigOption[bool] = _option(
    "task.failed-calls.capture.enabled", _BOOLEAN, True,
    description="Whether the record on which a user's function fails is kept, with the state and "
    "timers of its key and the program, for `flow debug`. Only the cluster's owner can read it.",
)
FAILED_RECORDS: ConfigOption[int] = _option(
    "task.dead-letter.max-records", _INTEGER, 0, minimum=0,
    description="How many records each subtask may put aside because a user's function fails on "
    "them, while the job goes on; with one more it fails. For functions that get one record at a "
    "time: map, filter, flat_map and process functions, timers included. `flow debug` shows them.",
)
FAILED_RECORDS_DIR: ConfigOption[str | None] = _option(
    "task.failed-records.dir", _STRING, None,
    description="Directory for dead-letter records, as a path or URL that all machines reach. "
    "flowyarn never deletes them. Default: `dead-letters` in `execution.checkpointing.dir` or "
    "`high-availability.storageDir`. Without these, `.flowyarn/dead-letters` in the user's home "
    "directory, which is on HDFS for YARN. Other clusters of several machines require a directory.",
)
CANCELLATION_INTERVAL: ConfigOption[Duration] = _option(
    "task.cancellation.interval", _DURATION, _s(30),
    old=("task.cancellation-interval",),
    no_effect="a cancelled task is killed after task.cancellation.grace",
    description="Time between two tries to interrupt a task.",
)
CANCELLATION_TIMEOUT: ConfigOption[Duration] = _option(
    "task.cancellation.timeout", _DURATION, _min(3),
    no_effect="a cancelled task is killed after task.cancellation.grace",
    description="Time after which a task that cannot be cancelled is a fatal error.",
)
CHANNEL_CREDIT: ConfigOption[int] = _option(
    "network.channel.credit", _MEMORY, _MB, minimum=64 << 10,
    description="Bytes that may be on their way on one channel: what its receiver has room for. "
    "All channels of a subtask have 2 MB together, or 64 kB each if that is more.",
)
BUFFER_DEBLOAT: ConfigOption[bool] = _option(
    "taskmanager.network.memory.buffer-debloat.enabled", _BOOLEAN, True,
    description="Whether to limit the buffered input of a task to what it processes in 200 ms, so "
    "that checkpoint barriers pass slow operators quickly. Flink's default is false.",
)
IDLE_LINGER: ConfigOption[Duration] = _option(
    "network.idle-linger", _DURATION, Duration.of_nanos(500_000),
    description="The least time between two frames of a channel when a task is idle: gathers "
    "records that come one by one.",
)

# ------------------------------------------------------------------------------------------- REST
_section = "REST and dashboard"

REST_ADDRESS: ConfigOption[str | None] = _option(
    "rest.address", _STRING, None,
    description="Host at which clients reach the cluster's REST; `jobmanager.rpc.address` when not"
    " set.",
)
REST_PORT: ConfigOption[int] = _option(
    "rest.port", _INTEGER, 8081, minimum=0, maximum=PORT_MAX,
    description="Port at which clients reach it, and at which it listens unless `rest.bind-port` "
    "says otherwise.",
)
REST_BIND_ADDRESS: ConfigOption[str] = _option(
    "rest.bind-address", _STRING, "127.0.0.1",
    description="Address at which REST listens; 0.0.0.0 for all of the machine's.",
)
REST_BIND_PORT: ConfigOption[str | None] = _option(
    "rest.bind-port", _STRING, None,
    description="Port, list or range of ports (`8081-8090`) of which the first free one is taken.",
)
REST_SERVER_MAX_CONTENT: ConfigOption[int] = _option(
    "rest.server.max-content-length", _INTEGER, 100 * _MB, minimum=1,
    description="The most bytes of a request: a job with everything it ships must fit.",
)
WEB_CANCEL: ConfigOption[bool] = _option(
    "web.cancel.enable", _BOOLEAN, True,
    description="Whether the dashboard offers to cancel, stop, rescale and profile jobs.",
)
WEB_REFRESH: ConfigOption[Duration] = _option(
    "web.refresh-interval", _DURATION, _s(3), old=("jobmanager.web.refresh-interval",),
    description="How often the dashboard asks again.",
)
WEB_EXCEPTIONS: ConfigOption[int] = _option(
    "web.exception-history-size", _INTEGER, 16, minimum=1,
    description="How many failures of a job are remembered.",
)
WEB_CHECKPOINTS: ConfigOption[int] = _option(
    "web.checkpoints.history", _INTEGER, 10, minimum=1,
    description="How many checkpoints of a job are remembered one by one.",
)

# --------------------------------------------------------------------------------------- security
_section = "Security"

SECRET_FILE: ConfigOption[str | None] = _option(
    "security.internal.secret-file", _STRING, None,
    description="File with the secret by which the processes of a cluster know each other; only "
    "its owner may read it. `flow cluster start` makes one when not set.",
)
REST_TOKEN: ConfigOption[str | None] = _option(
    "security.rest.token", _STRING, None,
    description="Token that a REST client must show, 32 random bytes or more (`openssl rand -hex "
    "32`); derived from the cluster's secret when not set.",
)
REST_VIEW_LOGS: ConfigOption[bool] = _option(
    "security.rest.view-logs", _BOOLEAN, False,
    description="Whether who has the token for looking only (`flow web --read-only`) sees logs, "
    "exceptions and checkpoints, too: these quote records.",
)

SSL_INTERNAL: ConfigOption[bool | None] = _option(
    "security.ssl.internal.enabled", _BOOLEAN, None,
    description="Whether JobManager, TaskManagers and slots encrypt what they say to each other. "
    "When not set, they do as soon as they listen beyond loopback; on one machine they meet on "
    "Unix sockets of their owner's. Their certificates are made from the cluster's secret.",
)
SSL_INTERNAL_KEYSTORE: ConfigOption[str | None] = _option(
    "security.ssl.internal.keystore", _STRING, None,
    description="File with key and certificate of your own (PEM or PKCS #12), the same one for all "
    "processes of the cluster, in place of those made from the secret.",
)
SSL_INTERNAL_KEYSTORE_PASSWORD: ConfigOption[str | None] = _option(
    "security.ssl.internal.keystore-password", _STRING, None,
    description="Password of that file.",
)
SSL_INTERNAL_KEY_PASSWORD: ConfigOption[str | None] = _option(
    "security.ssl.internal.key-password", _STRING, None,
    description="Password of the key in it, where that has another one.",
)
SSL_INTERNAL_TRUSTSTORE: ConfigOption[str | None] = _option(
    "security.ssl.internal.truststore", _STRING, None,
    description="File with the certificate that peers must show, or with its authority's.",
)
SSL_INTERNAL_TRUSTSTORE_PASSWORD: ConfigOption[str | None] = _option(
    "security.ssl.internal.truststore-password", _STRING, None,
    description="Password of that file.",
)
SSL_REST: ConfigOption[bool | None] = _option(
    "security.ssl.rest.enabled", _BOOLEAN, None,
    description="Whether REST is HTTPS. When not set, it is as soon as it listens beyond loopback. "
    "If it is false, clients send the token unencrypted, to whoever answers: only for a network "
    "that you trust.",
)
SSL_REST_KEYSTORE: ConfigOption[str | None] = _option(
    "security.ssl.rest.keystore", _STRING, None,
    description="File with key and certificate of REST (PEM or PKCS #12), for browsers to trust "
    "it; made from the cluster's secret when not set. Of a client: what it shows of itself.",
)
SSL_REST_KEYSTORE_PASSWORD: ConfigOption[str | None] = _option(
    "security.ssl.rest.keystore-password", _STRING, None,
    description="Password of that file.",
)
SSL_REST_KEY_PASSWORD: ConfigOption[str | None] = _option(
    "security.ssl.rest.key-password", _STRING, None,
    description="Password of the key in it, where that has another one.",
)
SSL_REST_TRUSTSTORE: ConfigOption[str | None] = _option(
    "security.ssl.rest.truststore", _STRING, None,
    description="File with the authorities that clients believe a REST server; the system's when "
    "not set. The cluster's own secret is always believed.",
)
SSL_REST_TRUSTSTORE_PASSWORD: ConfigOption[str | None] = _option(
    "security.ssl.rest.truststore-password", _STRING, None,
    description="Password of that file.",
)
SSL_REST_AUTHENTICATION: ConfigOption[bool] = _option(
    "security.ssl.rest.authentication-enabled", _BOOLEAN, False,
    description="Whether a REST client, browsers too, must show a certificate of an authority in "
    "`security.ssl.rest.truststore`, beside the token.",
)

KERBEROS_KEYTAB: ConfigOption[str | None] = _option(
    "security.kerberos.login.keytab", _STRING, None,
    description="File of Kerberos keys to log in by, instead of a ticket that somebody got by "
    "`kinit`. An application on YARN that has it outlives its tokens (7 days).",
)
KERBEROS_PRINCIPAL: ConfigOption[str | None] = _option(
    "security.kerberos.login.principal", _STRING, None,
    description="Whose key of that file is meant; the first one's when not set.",
)
KERBEROS_CONF: ConfigOption[str | None] = _option(
    "security.kerberos.krb5-conf.path", _STRING, None,
    description="Kerberos' own configuration, where it is not the system's /etc/krb5.conf. The "
    "JobManager on YARN gets it too.",
)
KERBEROS_FILE_SYSTEMS: ConfigOption[list[str] | None] = _option(
    "security.kerberos.access.hadoopFileSystems", _LIST, None,
    old=("yarn.security.kerberos.additionalFileSystems",),
    description="Other file systems with Kerberos that an application on YARN goes to, beside the "
    "default one: `hdfs://other:8020;hdfs://nameservice`.",
)

# ------------------------------------------------------------------------------------------- YARN
_section = "YARN"

JOBMANAGER_MEMORY: ConfigOption[int] = _option(
    "jobmanager.memory.process.size", _MEMORY, 1024 * _MB, minimum=512 * _MB,
    description="Memory of the container of the JobManager (`-jm`). On YARN 300 MiB of it are for "
    "the JVM that speaks to YARN beside it; on Kubernetes 512 MiB are the default.",
)
YARN_NAME: ConfigOption[str | None] = _option(
    "yarn.application.name", _STRING, None,
    description="Name of the application (`-nm`).",
)
YARN_QUEUE: ConfigOption[str] = _option(
    "yarn.application.queue", _STRING, "default",
    description="Queue to which the application is submitted (`-qu`).",
)
YARN_APPLICATION_ID: ConfigOption[str | None] = _option(
    "yarn.application.id", _STRING, None,
    description="Id of the running application to which a command goes (`-yid`).",
)
YARN_ATTEMPTS: ConfigOption[int] = _option(
    "yarn.application-attempts", _INTEGER, 5, minimum=1,
    description="Number of ApplicationMaster failures within the validity interval that end the "
    "application. YARN lowers it to `yarn.resourcemanager.am.max-attempts`, which is 2 by default. "
    "JobManager crashes do not count. 1 turns high availability off.",
)
YARN_MASTER_PORT: ConfigOption[list[int]] = _option(
    "yarn.application-master.port", _PORTS, [0],
    description="Port, list or range for the JobManager's RPC server. 0 means any free port.",
)
YARN_VIEW_ACLS: ConfigOption[str | None] = _option(
    "yarn.view.acls", _STRING, None,
    description="Users and groups that can see the application and its logs in YARN: "
    "`user1,user2 group1,group2`, `, group1` for groups only, or `*`.",
)
YARN_MODIFY_ACLS: ConfigOption[str | None] = _option(
    "yarn.modify.acls", _STRING, None,
    description="Users and groups that can kill the application, in the format of "
    "`yarn.view.acls`. These users, but not the groups, can also open the web UI and cancel jobs.",
)
YARN_TASKMANAGER_NODE_LABEL: ConfigOption[str | None] = _option(
    "yarn.taskmanager.node-label", _STRING, None,
    description="Node label of the TaskManagers. It overrides `yarn.application.node-label`.",
)
YARN_ARCHIVE_RETENTION: ConfigOption[Duration] = _option(
    "yarn.staging.archive-retention", _DURATION, _min(30 * 24 * 60), minimum=_min(3 * 24 * 60),
    description="How long an uploaded environment or archive is retained after its last use by a "
    "client or a running application.",
)
MASTER_ENV: ConfigOption[str | None] = _option(
    "containerized.master.env.<name>", _STRING, None,
    description="An environment variable of the JobManager's container, on YARN or Kubernetes.",
)
TASKMANAGER_ENV: ConfigOption[str | None] = _option(
    "containerized.taskmanager.env.<name>", _STRING, None,
    description="An environment variable of the TaskManagers' containers, on YARN or Kubernetes.",
)
EXTERNAL_RESOURCES: ConfigOption[list[str] | None] = _option(
    "external-resources", _LIST, None,
    description="Names of the external resources of each TaskManager. Only GPUs on YARN are "
    "supported.",
)
EXTERNAL_RESOURCE_AMOUNT: ConfigOption[int] = _option(
    "external-resource.<name>.amount", _INTEGER, None, minimum=1,
    description="Amount of the resource for each TaskManager.",
)
EXTERNAL_RESOURCE_YARN_KEY: ConfigOption[str | None] = _option(
    "external-resource.<name>.yarn.config-key", _STRING, None, choices=("yarn.io/gpu",),
    description="YARN's name of the resource.",
)
YARN_TYPE: ConfigOption[str | None] = _option(
    "yarn.application.type", _STRING, None,
    description="Type of the application, for YARN's lists (`-at`); `skein` when not set.",
)
YARN_PRIORITY: ConfigOption[int] = _option(
    "yarn.application.priority", _INTEGER, -1, minimum=-1,
    description="Its priority in its queue, the larger the sooner; -1: as the queue has it.",
)
YARN_ATTEMPTS_INTERVAL: ConfigOption[str] = _option(
    "yarn.application-attempt-failures-validity-interval", _STRING, "1 min",
    description="How long a failure counts toward `yarn.application-attempts`: a duration, or -1 "
    "to count all failures.",
)
YARN_NODE_LABEL: ConfigOption[str | None] = _option(
    "yarn.application.node-label", _STRING, None,
    description="Node label of the application's containers (`-nl`).",
)
YARN_TAGS: ConfigOption[str | None] = _option(
    "yarn.tags", _STRING, None,
    description="Tags of the application, separated by commas.",
)
YARN_PROPERTIES_LOCATION: ConfigOption[str | None] = _option(
    "yarn.properties-file.location", _STRING, None,
    description="Directory of the file that names this user's running session; one below "
    "`~/.flowyarn` when not set.",
)
YARN_SHIP_FILES: ConfigOption[list[str] | None] = _option(
    "yarn.ship-files", _LIST, None, old=("yarn.ship-directories",),
    description="Files and directories put into every container (`-t`).",
)
YARN_SHIP_ARCHIVES: ConfigOption[list[str] | None] = _option(
    "yarn.ship-archives", _LIST, None,
    description="Archives unpacked in every container, into a directory of the archive's name.",
)
YARN_STAGING: ConfigOption[str | None] = _option(
    "yarn.staging-directory", _STRING, None,
    description="Directory on the cluster in which flowyarn keeps `.flowyarn`; the user's home "
    "directory "
    "when not set.",
)
YARN_APPMASTER_VCORES: ConfigOption[int] = _option(
    "yarn.appmaster.vcores", _INTEGER, 1, minimum=1,
    description="Virtual cores of the JobManager's container.",
)
YARN_CONTAINER_VCORES: ConfigOption[int | None] = _option(
    "yarn.containers.vcores", _INTEGER, None, minimum=1,
    description="Virtual cores of a TaskManager's container; as many as it has slots when not set.",
)
YARN_DEPLOYMENT_TIMEOUT: ConfigOption[Duration] = _option(
    "yarn.deployment.timeout", _DURATION, _min(5),
    description="How long a client waits for the JobManager of a new application before it gives "
    "up and kills the application.",
)
YARN_HDFS_RETRY_TIMEOUT: ConfigOption[Duration] = _option(
    "yarn.hdfs.failover-timeout", _DURATION, _min(3),
    description="How long what runs in containers waits for HDFS while no NameNode is active; "
    "clients wait for seconds.",
)
SLOTS_MIN: ConfigOption[int] = _option(
    "slotmanager.number-of-slots.min", _INTEGER, 0, minimum=0,
    description="Slots that a cluster on YARN has from the start and never gives back; `-n` sets it"
    " to so many TaskManagers.",
)

# ------------------------------------------------------------------------------------- Kubernetes
_section = "Kubernetes"

KUBERNETES_CLUSTER_ID: ConfigOption[str | None] = _option(
    "kubernetes.cluster-id", _STRING, None,
    description="Name of the cluster: its Deployment is called so, and what belongs to it begins "
    "so. A new cluster without one gets a name by chance.",
)
KUBERNETES_NAMESPACE: ConfigOption[str] = _option(
    "kubernetes.namespace", _STRING, "default",
    description="Namespace of the cluster.",
)
KUBERNETES_CONTEXT: ConfigOption[str | None] = _option(
    "kubernetes.context", _STRING, None,
    description="Context of the kubeconfig file; its current one when not set.",
)
KUBERNETES_CONFIG_FILE: ConfigOption[str | None] = _option(
    "kubernetes.config.file", _STRING, None,
    description="The kubeconfig file; that of `kubectl` when not set.",
)
KUBERNETES_IMAGE: ConfigOption[str | None] = _option(
    "kubernetes.container.image.ref", _STRING, None, old=("kubernetes.container.image",),
    description="Image of all pods, with Python, flowyarn and what programs import. When not set, "
    "`flowyarn` with the client's version as its tag.",
)
KUBERNETES_PULL_POLICY: ConfigOption[str] = _option(
    "kubernetes.container.image.pull-policy", _ENUM, "IfNotPresent",
    choices=("IfNotPresent", "Always", "Never"),
    description="When nodes fetch the image.",
)
KUBERNETES_PULL_SECRETS: ConfigOption[list[str] | None] = _option(
    "kubernetes.container.image.pull-secrets", _LIST, None,
    description="Secrets by which nodes may fetch it: `secret1;secret2`.",
)
KUBERNETES_SERVICE_ACCOUNT: ConfigOption[str] = _option(
    "kubernetes.service-account", _STRING, "default",
    description="Service account of the pods. That of the JobManager must be allowed to ask for "
    "pods (examples/kubernetes/rbac.yaml).",
)
KUBERNETES_JOBMANAGER_ACCOUNT: ConfigOption[str | None] = _option(
    "kubernetes.jobmanager.service-account", _STRING, None,
    description="Service account of the JobManager alone.",
)
KUBERNETES_TASKMANAGER_ACCOUNT: ConfigOption[str | None] = _option(
    "kubernetes.taskmanager.service-account", _STRING, None,
    description="Service account of TaskManagers, whose token their pods then have; without it "
    "they have none, for the code of jobs runs there.",
)
KUBERNETES_JOBMANAGER_CPU: ConfigOption[float] = _option(
    "kubernetes.jobmanager.cpu.amount", _FLOAT, 1.0, minimum=0.001,
    old=("kubernetes.jobmanager.cpu",),
    description="Cores that the JobManager's pod requests.",
)
KUBERNETES_JOBMANAGER_REPLICAS: ConfigOption[int] = _option(
    "kubernetes.jobmanager.replicas", _INTEGER, 1, minimum=1,
    description="How many JobManagers there are. More than one need `high-availability.type: "
    "kubernetes`; without them a new pod takes over, some seconds later.",
)
KUBERNETES_TASKMANAGER_CPU: ConfigOption[float | None] = _option(
    "kubernetes.taskmanager.cpu.amount", _FLOAT, None, minimum=0.001,
    old=("kubernetes.taskmanager.cpu",),
    description="Cores that a TaskManager's pod requests; as many as it has slots when not set.",
)
KUBERNETES_JOBMANAGER_CPU_LIMIT: ConfigOption[float] = _option(
    "kubernetes.jobmanager.cpu.limit-factor", _FLOAT, 1.0, minimum=1,
    description="Its limit, as a multiple of the request.",
)
KUBERNETES_TASKMANAGER_CPU_LIMIT: ConfigOption[float] = _option(
    "kubernetes.taskmanager.cpu.limit-factor", _FLOAT, 1.0, minimum=1,
    description="Its limit, as a multiple of the request.",
)
KUBERNETES_JOBMANAGER_MEMORY_LIMIT: ConfigOption[float] = _option(
    "kubernetes.jobmanager.memory.limit-factor", _FLOAT, 1.0, minimum=1,
    description="Limit of its memory, as a multiple of `jobmanager.memory.process.size`.",
)
KUBERNETES_TASKMANAGER_MEMORY_LIMIT: ConfigOption[float] = _option(
    "kubernetes.taskmanager.memory.limit-factor", _FLOAT, 1.0, minimum=1,
    description="Limit of its memory, as a multiple of `taskmanager.memory.process.size`.",
)
KUBERNETES_JOBMANAGER_LABELS: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.jobmanager.labels", _MAP, None,
    description="Further labels of the JobManager's pod: `team:data,stage:test`.",
)
KUBERNETES_TASKMANAGER_LABELS: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.taskmanager.labels", _MAP, None,
    description="Further labels of TaskManagers' pods.",
)
KUBERNETES_JOBMANAGER_ANNOTATIONS: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.jobmanager.annotations", _MAP, None,
    description="Annotations of the JobManager's pod.",
)
KUBERNETES_TASKMANAGER_ANNOTATIONS: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.taskmanager.annotations", _MAP, None,
    description="Annotations of TaskManagers' pods.",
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
    description="Taints that the JobManager's pod tolerates: "
    "`key:gpu,operator:Exists,effect:NoSchedule;key:...`.",
)
KUBERNETES_TASKMANAGER_TOLERATIONS: ConfigOption[list[str] | None] = _option(
    "kubernetes.taskmanager.tolerations", _LIST, None,
    description="Taints that TaskManagers' pods tolerate.",
)
KUBERNETES_SECRETS: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.secrets", _MAP, None,
    description="Secrets that all pods have as files: `name:/directory,other:/directory2`.",
)
KUBERNETES_ENV_SECRETS: ConfigOption[list[str] | None] = _option(
    "kubernetes.env.secretKeyRef", _LIST, None,
    description="Secrets that all pods have in variables: `env:PASSWORD,secret:name,key:word;...`.",
)
KUBERNETES_TEMPLATE: ConfigOption[str | None] = _option(
    "kubernetes.pod-template-file.default", _STRING, None, old=("kubernetes.pod-template-file",),
    description="A pod in YAML, on which all pods are built. Its container "
    "`flow-main-container` (or `flink-main-container`) is the one in which flowyarn runs.",
)
KUBERNETES_JOBMANAGER_TEMPLATE: ConfigOption[str | None] = _option(
    "kubernetes.pod-template-file.jobmanager", _STRING, None,
    description="That of the JobManager's pod.",
)
KUBERNETES_TASKMANAGER_TEMPLATE: ConfigOption[str | None] = _option(
    "kubernetes.pod-template-file.taskmanager", _STRING, None,
    description="That of TaskManagers' pods.",
)
KUBERNETES_SERVICE_TYPE: ConfigOption[str] = _option(
    "kubernetes.rest-service.exposed.type", _ENUM, "ClusterIP",
    choices=("ClusterIP", "NodePort", "LoadBalancer", "Headless_ClusterIP"),
    description="Who reaches the service `<cluster-id>-rest`. Commands and `kubectl port-forward` "
    "need none: they go through Kubernetes' API server.",
)
KUBERNETES_SERVICE_ANNOTATIONS: ConfigOption[dict[str, str] | None] = _option(
    "kubernetes.rest-service.annotations", _MAP, None,
    description="Annotations of that service.",
)
KUBERNETES_UPLOAD_TARGET: ConfigOption[str | None] = _option(
    "kubernetes.artifacts.local-upload-target", _STRING, None,
    description="Directory that the client and the pods reach (hdfs://, s3://, file://): for "
    "programs "
    "too large for a Secret (1 MB), and for packages that jobs bring.",
)

# ----------------------------------------------------------------------------------- environment
_section = "Logs and directories"

LOG_DIR: ConfigOption[str | None] = _option(
    "env.log.dir", _STRING, None,
    description="Directory of the processes' logs; `log` beside the installation when not set.",
)
LOG_LEVEL: ConfigOption[str] = _option(
    "env.log.level", _ENUM, "INFO", choices=("DEBUG", "INFO", "WARN", "WARNING", "ERROR", "OFF"),
    description="What is logged where `logging.yaml` does not say otherwise.",
)
LOG_MAX: ConfigOption[int] = _option(
    "env.log.max", _INTEGER, 10, minimum=1,
    description="How many full log files (of 100 MB) a process keeps, beside the one it writes.",
)
# ------------------------------------------------------------------------------- without effect
_section = "Accepted without effect"

WEB_SUBMIT: ConfigOption[bool] = _option(
    "web.submit.enable", _BOOLEAN, True, old=("jobmanager.web.submit.enable",),
    description="Whether programs can be uploaded to the dashboard.",
    no_effect="programs are submitted by `flow run` only",
)
ASK_TIMEOUT: ConfigOption[Duration] = _option(
    "pekko.ask.timeout", _DURATION, _s(10), old=("akka.ask.timeout",),
    description="How long Flink's processes wait for each other's answers.",
    no_effect="there is no Pekko",
)
_JARS = "there is no JVM; what needs a jar is refused where it is used"
JARS: ConfigOption[list[str] | None] = _option(
    "pipeline.jars", _LIST, None, description="Jars of a job.", no_effect=_JARS,
)
CLASSPATHS: ConfigOption[list[str] | None] = _option(
    "pipeline.classpaths", _LIST, None, description="Class paths of a job.", no_effect=_JARS,
)
_JAVA = "it tunes Java's serializers, and there is no JVM"
EXECUTION_MODE: ConfigOption[str] = _option(
    "execution-config.execution-mode", _ENUM, "PIPELINED",
    choices=("PIPELINED", "PIPELINED_FORCED", "BATCH", "BATCH_FORCED"),
    description="What a program gave to `set_execution_mode`.",
    no_effect="exchanges are pipelined",
)
INPUT_DEPENDENCY: ConfigOption[str] = _option(
    "execution-config.input-dependency-constraint", _ENUM, "ANY", choices=("ANY", "ALL"),
    description="What a program gave to `set_default_input_dependency_constraint`.",
    no_effect="the tasks of a job are scheduled together",
)
FORCE_KRYO: ConfigOption[bool] = _option(
    "pipeline.force-kryo", _BOOLEAN, False,
    description="Whether Kryo serialises POJOs.", no_effect=_JAVA,
)
FORCE_AVRO: ConfigOption[bool] = _option(
    "pipeline.force-avro", _BOOLEAN, False,
    description="Whether Avro serialises POJOs.", no_effect=_JAVA,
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
# ------------------------------------------------------------------------------------------- SQL
_section = "SQL and tables"

TABLE_TIME_ZONE: ConfigOption[str] = _option(
    "table.local-time-zone", _STRING, "default",
    description="Time zone of the session, as `Europe/Berlin` or `UTC`: in it TIMESTAMP_LTZ is "
    "shown, and days begin. `default` is the zone of the machine that submits the query.",
)
TABLE_PARALLELISM: ConfigOption[int] = _option(
    "table.exec.resource.default-parallelism", _INTEGER, -1,
    description="Parallelism of jobs that queries and INSERTs start; -1: `parallelism.default`.",
)
TABLE_DIALECT: ConfigOption[str] = _option(
    "table.sql-dialect", _ENUM, "DEFAULT", choices=("DEFAULT",),
    description="Whose SQL is understood: Flink's own.",
)
TABLE_NOT_NULL: ConfigOption[str] = _option(
    "table.exec.sink.not-null-enforcer", _ENUM, "ERROR", choices=("ERROR", "DROP"),
    description="What becomes of rows that have no value for a column that is NOT NULL: the job "
    "fails, or they are left out.",
)
TABLE_STATE_TTL: ConfigOption[Duration] = _option(
    "table.exec.state.ttl", _DURATION, _ms(0),
    description="How long queries keep state that no row has touched. 0 keeps it for ever; else "
    "groups and joins forget rows that are older, and results may differ.",
)
TABLE_IDLE_TIMEOUT: ConfigOption[Duration] = _option(
    "table.exec.source.idle-timeout", _DURATION, _ms(0),
    description="After how long without rows a source no longer holds event time back; 0: never.",
)
TABLE_DML_SYNC: ConfigOption[bool] = _option(
    "table.dml-sync", _BOOLEAN, False,
    description="Whether an INSERT waits until its job has ended.",
)
TABLE_COLUMN_WIDTH: ConfigOption[int] = _option(
    "table.display.max-column-width", _INTEGER, 30, minimum=1,
    old=("sql-client.display.max-column-width",),
    description="How many characters of a text are shown when a result is printed.",
)
TABLE_CATALOG_STORE: ConfigOption[str] = _option(
    "table.catalog-store.kind", _ENUM, "generic_in_memory", choices=("generic_in_memory", "file"),
    description="Where the definitions of CREATE CATALOG are: in the session, or in files.",
)
TABLE_CATALOG_PATH: ConfigOption[str | None] = _option(
    "table.catalog-store.file.path", _STRING, None,
    description="The directory of these files, which there has to be. They have the catalogs' "
    "passwords, too.",
)
TABLE_CATALOG_PERMISSIONS: ConfigOption[str] = _option(
    "table.catalog-store.file.permissions", _ENUM, "600", choices=("600", "640", "644", "660"),
    description="Octal permissions of the files of new catalogs. Object stores ignore this.",
)
MINI_BATCH: ConfigOption[bool] = _option(
    "table.exec.mini-batch.enabled", _BOOLEAN, True,
    description="Whether GROUP BY may take the rows of a batch together: a group that several rows "
    "change gives one change. Faster, with fewer changes.",
)
_BATCHES = "a batch is as large as rows come"
MINI_BATCH_LATENCY: ConfigOption[Duration] = _option(
    "table.exec.mini-batch.allow-latency", _DURATION, _ms(0),
    description="How long Flink's tasks buffer rows.", no_effect=_BATCHES,
)
MINI_BATCH_SIZE: ConfigOption[int] = _option(
    "table.exec.mini-batch.size", _INTEGER, -1,
    description="How many rows Flink's tasks buffer.", no_effect=_BATCHES,
)
# fmt: on


def all_options() -> list[ConfigOption[Any]]:
    """Return all supported options, in the order of the reference page."""
    return list(_all.values())


if __name__ == "__main__":
    from flowyarn.config.reference import write_page

    write_page()
