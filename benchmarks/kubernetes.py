"""Kubernetes cluster: time from pod start to a running job, and JobManager memory.

scripts/kubernetes start && eval "$(scripts/kubernetes env)" && scripts/bench kubernetes
"""

from __future__ import annotations

import argparse
import json
import re
import sys
import time
from datetime import datetime
from pathlib import Path
from typing import Any

import measure

HERE = Path(__file__).parent
sys.path.append(str(HERE.parent / "tests" / "support"))
JOB = HERE.parent / "examples" / "transforms" / "partitioning.py"


def started_s(pod: dict[str, Any]) -> float:
    """Return a pod's container start time, which Kubernetes reports in whole seconds."""
    [container] = pod["status"]["containerStatuses"]
    return datetime.fromisoformat(container["state"]["running"]["startedAt"]).timestamp()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    from kubernetes_cluster import Kubernetes, kubectl

    up, submitted, running, memory = [], [], [], []
    for number in range(options.rounds):
        cluster = Kubernetes(f"bench-{number}", Path("/tmp"))
        begin = time.monotonic()
        session = cluster.session()
        assert session.returncode == 0, session.stderr
        up.append(time.monotonic() - begin)
        begin = time.monotonic()
        result = cluster.flow("run", str(JOB))
        assert result.returncode == 0, result.stderr
        submitted.append(time.monotonic() - begin)
        job = re.findall(r"JobID (\w+)", result.stdout)[0]
        workers = kubectl("get", "pods", *cluster.pods("taskmanager"), "-o", "json")
        [master] = cluster.pods("jobmanager")
        script = (
            "import urllib.request as r, glob; "
            f"print(r.urlopen('http://localhost:18081/jobs/{job}').read().decode()); "
            "print(open('/sys/fs/cgroup/memory/memory.usage_in_bytes').read())"
        )
        job_details, used = kubectl("exec", master, "--", "python3", "-c", script).split("\n")[:2]
        starts = [vertex["start-time"] / 1000 for vertex in json.loads(job_details)["vertices"]]
        running.append(max(starts) - max(map(started_s, json.loads(workers)["items"])))
        memory.append(int(used) / 1e6)
        cluster.delete()
    print(f"session cluster startup {measure.spread(up)} s")
    print(f"first job, from `flow run` to completion {measure.spread(submitted)} s")
    print(f"from TaskManager start to task deployment {measure.spread(running)} s")
    print(f"JobManager pod memory {measure.spread(memory)} MB")


if __name__ == "__main__":
    main()
