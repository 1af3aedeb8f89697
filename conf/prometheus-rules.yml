# Prometheus alerting rules. Add this file to `rule_files`. docs/operations/monitoring.md explains how
# to respond to each alert. The thresholds assume that jobs must always keep up with their input.
# Adjust them if yours do not have to.
groups:
  - name: flowyarn
    rules:
      - alert: FlowyarnUnreachable
        expr: up{job="flowyarn"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The JobManager at {{ $labels.instance }} is not responding."

      # Fires until a job with the same name runs, or the failed job expires (after one hour).
      - alert: FlowyarnJobFailed
        expr: flink_jobmanager_job_failedState == 1 unless on (job_name) flink_jobmanager_job_runningState == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job_name }} has failed. Run `flow info {{ $labels.job_id }}` to see the cause."

      - alert: FlowyarnJobHasNoTasks
        expr: flink_jobmanager_job_uptime unless on (job_id) flink_taskmanager_job_task_numRecordsIn
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job_name }} has no running tasks. Run `flow info {{ $labels.job_id }}` to see what it is waiting for."

      - alert: FlowyarnJobRestarts
        expr: increase(flink_jobmanager_job_numRestarts[30m]) > 2.5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job_name }} restarted {{ $value | humanize }} times in the last 30 minutes."

      - alert: FlowyarnNoCheckpoint
        expr: >-
          increase(flink_jobmanager_job_numberOfFailedCheckpoints[30m]) > 0
          and increase(flink_jobmanager_job_numberOfCompletedCheckpoints[30m]) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "All checkpoints of {{ $labels.job_name }} failed in the last 30 minutes."

      # Records arrive, but no window fires. A watermark above 9e18 means that the input has ended.
      - alert: FlowyarnEventTimeStandsStill
        expr: >-
          (flink_taskmanager_job_task_currentInputWatermark < 9e18)
          == flink_taskmanager_job_task_currentInputWatermark offset 15m
          and rate(flink_taskmanager_job_task_numRecordsIn[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The watermark of {{ $labels.job_name }} has stalled in {{ $labels.task_name }}, subtask {{ $labels.subtask_index }}."

      - alert: FlowyarnLateRecordsDropped
        expr: >-
          sum by (instance, job_id, job_name, operator_name)
          (increase(flink_taskmanager_job_task_operator_numLateRecordsDropped[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.operator_name }} of {{ $labels.job_name }} is dropping late records."

      - alert: FlowyarnKafkaLagGrows
        expr: >-
          sum by (instance, job_id, job_name, operator_name)
          (deriv(flink_taskmanager_job_task_operator_pendingRecords[30m])) > 0
          and sum by (instance, job_id, job_name, operator_name)
          (flink_taskmanager_job_task_operator_pendingRecords) > 100000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The Kafka lag of {{ $labels.operator_name }} in {{ $labels.job_name }} is growing."

      # A task that is always busy and backpressures its upstream tasks.
      - alert: FlowyarnBottleneck
        expr: >-
          max by (instance, job_id, job_name, task_name)
          (flink_taskmanager_job_task_busyTimeMsPerSecond) > 950
          and on (instance, job_id)
          max by (instance, job_id) (flink_taskmanager_job_task_backPressuredTimeMsPerSecond) > 500
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.task_name }} is always busy and causes backpressure in {{ $labels.job_name }}."

      - alert: FlowyarnMemoryNearLimit
        expr: flink_taskmanager_Status_JVM_Memory_Heap_Used > 0.9 * flink_taskmanager_Status_JVM_Memory_Heap_Max
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "TaskManager {{ $labels.tm_id }} uses {{ $value | humanize1024 }}B, more than 90% of its memory."
