"""The options of Flink that cannot affect results, guarantees or security.

They are ignored with a warning. The other keys in `flink_keys.txt` are rejected.
"""

from __future__ import annotations

import re
from typing import Final

#: For each reason, the prefixes of the keys that it applies to. Only Flink's own keys match, so a
#: misspelled key is still reported as unknown.
IGNORED_PREFIXES: Final = {
    reason: tuple(prefixes.split())
    for reason, prefixes in {
        "flowyarn has no JVM": """classloader. cluster.intercept-user-system-exit
            cluster.thread-dump. compiler. env.java. jmx. library-cache-manager.
            pipeline.force-kryo-avro pipeline.serialization-config
            table.resources.download-dir taskmanager.debug.memory. taskmanager.jvm-exit-on-oom
            yarn.classpath.include-user-jar yarn.flink-dist-jar
            yarn.per-job-cluster.include-user-jar yarn.provided.usrlib.dir""",
        "flowyarn has no JVM memory pools; set `taskmanager.memory.process.size` or "
        "`jobmanager.memory.process.size` when the cluster is started": """jobmanager.memory.
            taskmanager.memory.""",
        "flowyarn has its own RPC and network stack": """akka. blob.client. blob.fetch.
            blob.offload. blob.server.port blob.service.cleanup. client.retry-period
            cluster.io-pool.size cluster.registration. cluster.services.shutdown-timeout
            heartbeat.rpc-failure-threshold jobmanager.future-pool.size jobmanager.io-pool.size
            kubernetes.client. pekko. query. taskmanager.initial-registration-pause
            taskmanager.max-registration-pause taskmanager.net. taskmanager.network.
            taskmanager.refused-registration-pause taskmanager.rpc. yarn.heartbeat""",
        "the REST server and its clients have no such tuning options": """jobstore.cache-size
            historyserver.web.refresh-interval rest.async.store-duration rest.await-leader-timeout
            rest.cache. rest.connection-timeout rest.idleness-timeout rest.retry. rest.server.
            jobmanager.web.backpressure. jobmanager.web.history web.history web.timeout web.tmpdir
            web.upload.dir historyserver.web.tmpdir jobmanager.web.checkpoints.history
            jobmanager.web.tmpdir jobmanager.web.upload.dir""",
        "flowyarn has its own scheduler, without speculative execution or hybrid shuffle": """
            execution.batch.speculative. jobmanager.adaptive-batch-scheduler.
            jobmanager.partition.hybrid. job-event.store.
            slow-task-detector. taskmanager.load-balance.mode""",
        "flowyarn uses its own timeouts and retries": """cleanup-strategy.exponential-delay.
            cleanup-strategy.fixed-delay. kubernetes.transactional-operation.
            resourcemanager.job.timeout
            resourcemanager.previous-worker.recovery.timeout
            resourcemanager.standalone.start-up-time task.cancellation.timers.timeout
            taskmanager.slot.timeout timerservice.exceptional.shutdown.timeout""",
        "the autoscaler has no such tuning options": """job.autoscaler.flink.rest-client.timeout
            job.autoscaler.history. job.autoscaler.memory. job.autoscaler.metrics.busy-time.
            job.autoscaler.observed-true-processing-rate. job.autoscaler.restart.time
            job.autoscaler.scaling.effectiveness. job.autoscaler.scaling.event.interval""",
        "checkpoints have no such tuning options": """execution.checkpointing.cleaner.
            execution.checkpointing.file-merging. execution.checkpointing.interval-during-backlog
            execution.checkpointing.local-backup. execution.checkpointing.snapshot-compression
            execution.checkpointing.unaligned. execution.checkpointing.write-buffer-size
            state.backend.fs.write-buffer-size state.checkpoint.cleaner. state.storage.fs.
            taskmanager.state.local.root-dirs""",
        "these state backend options are not supported": """state.backend.changelog.
            state.backend.rocksdb. state.changelog. state.latency-track.""",
        "the operators have no such tuning options": """execution.sort-keyed-partition.memory
            execution.sort-partition.memory pipeline.cep.sharedbuffer.
            pipeline.operator-chaining.chain-operators-with-different-max-parallelism
            pipeline.watermark-alignment.allow-unaligned-source-splits taskmanager.runtime.""",
        "the SQL optimizer and operators have no such tuning options": """
            table.exec.async-lookup.buffer-capacity
            table.exec.async-lookup.output-mode table.exec.deduplicate.mini-batch.
            table.exec.disabled-operators table.exec.interval-join.min-cleanup-interval
            table.exec.local-hash-agg. table.exec.operator-fusion-codegen.
            table.exec.rank.topn-cache-size table.exec.simplify-operator-name-enabled
            table.exec.sink.keyed-shuffle table.exec.sink.upsert-materialize
            table.exec.sort.async-merge-enabled table.exec.sort.max-num-file-handles
            table.exec.spill-compression. table.exec.window-agg.buffer-size-limit
            table.generated-code. table.optimizer.""",
        "flowyarn has no compiled plans, and derives operator IDs from the query": """
            table.exec.uid. table.plan.""",
        "flowyarn has no metric or trace reporters; let Prometheus scrape `/metrics` on the REST "
        "server": "metrics. traces.",
        "use `flow profile` to profile a job": """python.profile.enabled rest.flamegraph.
            rest.profiling.""",
        "flowyarn formats its own output and operator names": """pipeline.vertex-
            sql-client.display.color-schema""",
    }.items()
}

#: The keys that have one of the prefixes, but affect results or security.
EXCEPTIONS: Final = (
    "akka.ssl.enabled",
    "pekko.ssl.enabled",
    "state.backend.rocksdb.options-factory",
)

#: The JVM arguments that change results or configure security, unlike `-Xmx` or `--add-opens`.
_SIGNIFICANT_JVM_ARGUMENT: Final = re.compile(
    r"-javaagent|-D(user\.(timezone|language|country)|file\.encoding|HADOOP_|https?\.|javax?\."
    r"(security|net\.ssl)|jdk\.tls|zookeeper\.)"
)


def reason_to_ignore(flink_key: str, value: str) -> str | None:
    """Return why an unsupported option of Flink is harmless, or None if it is not."""
    if flink_key in EXCEPTIONS:
        return None
    if flink_key.startswith("env.java.") and _SIGNIFICANT_JVM_ARGUMENT.search(value):
        return None
    reasons = IGNORED_PREFIXES.items()
    return next((reason for reason, prefixes in reasons if flink_key.startswith(prefixes)), None)
