"""Takes the screenshots of the web UI in docs/images. Run it with `scripts/screenshots`.

A run takes about six minutes, because the JobManager reports a bottleneck only after five minutes
of backpressure.
"""

from __future__ import annotations

import contextlib
import io
import json
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from browser import Browser, chromium
from deadline import DEADLINE_S
from standalone import StandaloneCluster

from flowyarn.system.run_directory import web_ui_access_file
from flowyarn_engine.jobmanager.jobmaster.diagnosis import WAITS_MS

IMAGES = Path(__file__).resolve().parents[2] / "docs" / "images"
WIDTH = 1280
MARGIN = 15
BYTES_MAX = 150_000
#: The length of the checkpoint history.
CHECKPOINTS = 5
DIAGNOSIS = "Enrich has been causing backpressure"
#: Replaces the temporary directory in the screenshots.
DISPLAYED_DIRECTORY = "/srv/shop"

REVENUE_JOB = """\
import random
import time

from flowyarn.common.time import Time
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import ParallelSourceFunction
from flowyarn.datastream.window import TumblingEventTimeWindows
from flowyarn.io.discard import DiscardingSink


class Sales(ParallelSourceFunction):
    running = True

    def __init__(self, batch_size, pause_s):
        self.batch_size = batch_size
        self.pause_s = pause_s

    def run(self, ctx):
        while self.running:
            now_ms = int(time.time() * 1000)
            for _ in range(self.batch_size):
                sale = random.randrange(50_000), random.randrange(5, 200)
                ctx.collect_with_timestamp(sale, now_ms)
            ctx.emit_watermark(now_ms - 1)
            time.sleep(self.pause_s)

    def cancel(self):
        self.running = False


def enrich(sale):
    customer, amount = sale
    time.sleep(0.001)  # simulates a database lookup
    return f"shop-{customer % 2000}", amount


env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(2)
env.enable_checkpointing(10_000)
orders = env.add_source(Sales(20, 0.002), "orders")
subscriptions = env.add_source(Sales(5, 0.1), "subscriptions")
(
    orders.union(subscriptions)
    .map(enrich)
    .name("Enrich")
    .key_by(lambda sale: sale[0])
    .window(TumblingEventTimeWindows.of(Time.minutes(1)))
    .reduce(lambda total, sale: (total[0], total[1] + sale[1]))
    .name("Revenue per shop")
    .sink_to(DiscardingSink())
    .name("dashboard")
)
env.execute("shop-revenue")
"""

REFUNDS_JOB = """\
from flowyarn.common import RestartStrategies
from flowyarn.datastream import StreamExecutionEnvironment


def refund_per_item(refund):
    return refund["amount"] / refund["items"]


env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(1)
env.set_restart_strategy(RestartStrategies.fixed_delay_restart(2, 1000))
refunds = env.from_collection(
    [
        {"order": 1041, "amount": 59.8, "items": 2},
        {"order": 1042, "amount": 4.9, "items": 0},
    ]
).name("refunds")
refunds.map(refund_per_item).name("Refund per item").print().name("report")
env.execute("refund-report")
"""

REPLACE_TEXT = """
const nodes = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
while (nodes.nextNode()) {
  nodes.currentNode.data = nodes.currentNode.data.replaceAll(arguments[0], arguments[1]);
}
"""


def submit(cluster: StandaloneCluster, program: Path, source: str) -> str:
    """Write `source` to `program`, submit the program in detached mode, and return the job ID."""
    program.write_text(source)
    command = [str(Path(sys.executable).with_name("flow")), "run", "-d"]
    command += ["--configDir", str(cluster.directory / "conf")]
    command += ["-m", f"localhost:{cluster.rest_port}", program.name]
    result = subprocess.run(
        command, cwd=program.parent, capture_output=True, text=True, timeout=DEADLINE_S, check=False
    )
    match = re.search(r"JobID ([0-9a-f]{32})", result.stdout)
    assert match, result.stdout + result.stderr
    return match[1]


def capture(browser: Browser, name: str, last_card: str, directory: Path) -> None:
    """Save the current view as docs/images/web-ui-`name`.png.

    Args:
        last_card: The selector of the element below which the image is cropped.
        directory: The temporary directory, whose path must not be visible.
    """

    def screenshot() -> bytes | None:
        browser.driver.execute_script(REPLACE_TEXT, str(directory), DISPLAYED_DIRECTORY)
        card = browser.find(last_card).rect
        browser.resize(WIDTH, int(card["y"] + card["height"]) + MARGIN)
        png: bytes = browser.driver.get_screenshot_as_png()
        # A refresh of the web UI may have restored the path before the screenshot was taken.
        return None if str(directory) in browser.text() else png

    image = browser.wait(screenshot, f"a screenshot without {directory}")
    assert image is not None
    assert len(image) < BYTES_MAX, f"the {name} screenshot has {len(image)} bytes"
    path = IMAGES / f"web-ui-{name}.png"
    path.write_bytes(image)
    print(f"Wrote {path.name} ({len(image) // 1000} KB)", flush=True)


def capture_all(cluster: StandaloneCluster, browser: Browser, directory: Path) -> None:
    """Run the demo jobs and take every screenshot."""
    url = json.loads(web_ui_access_file(cluster.rest_port).read_text())["page"]
    refunds_id = submit(cluster, directory / "refunds.py", REFUNDS_JOB)
    revenue_id = submit(cluster, directory / "revenue.py", REVENUE_JOB)
    light_theme = {"features": [{"name": "prefers-color-scheme", "value": "light"}]}
    browser.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", light_theme)
    browser.driver.execute_cdp_cmd("Emulation.setScrollbarsHidden", {"hidden": True})
    browser.resize(WIDTH)

    browser.open(f"{url}/#/jobs/{refunds_id}/exceptions")
    browser.find("h1 .badge", "FAILED")
    browser.see("3 times, with the same record")
    capture(browser, "exception", ".card:has(.trace)", directory)

    browser.open(f"{url}/#/jobs/{revenue_id}/checkpoints")
    browser.wait(lambda: len(browser.all("tbody .badge.done")) == CHECKPOINTS, "checkpoints")
    capture(browser, "checkpoints", ".card:has(table)", directory)

    print("Waiting about five minutes for the diagnosis", flush=True)
    browser.open(f"{url}/#/jobs/{revenue_id}")
    deadline = time.monotonic() + WAITS_MS / 1000 + DEADLINE_S
    while DIAGNOSIS not in browser.text():
        assert time.monotonic() < deadline, f"no bottleneck was reported in:\n{browser.text()}"
        time.sleep(1)
    capture(browser, "job", ".card:has(.graph)", directory)

    browser.open(url)
    browser.see(DIAGNOSIS)
    capture(browser, "overview", ".card:has(+ .foot)", directory)


def main() -> None:
    """Start a cluster and a browser, take the screenshots, and stop both."""
    with tempfile.TemporaryDirectory(prefix="flowyarn-screenshots-") as name, chromium() as browser:
        directory = Path(name).resolve()
        options = (
            f"execution.checkpointing.dir: {directory}/checkpoints\n"
            "execution.checkpointing.num-retained: 3\n"
            f"web.checkpoints.history: {CHECKPOINTS}"
        )
        cluster = StandaloneCluster(task_managers=2, slots=2, options=options)
        try:
            capture_all(cluster, browser, directory)
        except BaseException:
            cluster.stop()  # also prints the cluster's logs
            raise
        with contextlib.redirect_stdout(io.StringIO()):
            cluster.stop()


if __name__ == "__main__":
    main()
