"""Takes the screenshots of the web UI in docs/images. Run it with `scripts/screenshots`.

A run takes about six minutes, because the JobManager reports a bottleneck only after five minutes
of backpressure.
"""

from __future__ import annotations

import base64
import contextlib
import io
import json
import math
import random
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from browser import Browser, chromium
from deadline import DEADLINE_S
from kafka_server import KafkaServer
from standalone import StandaloneCluster

from flowyarn.client.connect import connect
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

#: A SQL job whose function is too slow for the peaks of its input, so that its source lags.
PAYMENTS_JOB = '''\
import time

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import DataTypes, StreamTableEnvironment
from flowyarn.table.udf import udf


@udf(result_type=DataTypes.INT())
def risk_score(card, amount):
    time.sleep(0.005)  # simulates a call of a scoring service
    return (card + amount) % 100


env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(1)
env.enable_checkpointing(10_000)
t_env = StreamTableEnvironment.create(env)
t_env.get_config().set("pipeline.name", "payment-risk")
t_env.create_temporary_function("risk_score", risk_score)
t_env.execute_sql("""
    CREATE TABLE payments (
      card INT, amount INT, paid_ms BIGINT,
      paid_at AS TO_TIMESTAMP_LTZ(paid_ms, 3),
      WATERMARK FOR paid_at AS paid_at - INTERVAL '2' SECOND
    ) WITH (
      'connector' = 'kafka', 'topic' = '{topic}', 'format' = 'json',
      'properties.bootstrap.servers' = '{address}', 'scan.startup.mode' = 'earliest-offset'
    )""")
t_env.execute_sql("""
    CREATE TABLE card_risk (card INT, window_end TIMESTAMP(3), risk INT)
    WITH ('connector' = 'blackhole')""")
t_env.execute_sql("CREATE TABLE spending (card INT, total INT) WITH ('connector' = 'blackhole')")
t_env.execute_sql("""
    EXECUTE STATEMENT SET BEGIN
      INSERT INTO card_risk
      SELECT card, window_end, MAX(risk_score(card, amount)) AS risk
      FROM TABLE(TUMBLE(TABLE payments, DESCRIPTOR(paid_at), INTERVAL '1' MINUTE))
      GROUP BY card, window_start, window_end;

      INSERT INTO spending
      SELECT card, SUM(amount) AS total FROM payments WHERE amount > 10 GROUP BY card;
    END""")
'''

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


@contextlib.contextmanager
def payments_job() -> Iterator[str]:
    """Write payments to a Kafka broker at a varying rate, and yield the job that reads them."""
    stopped = threading.Event()

    def payment() -> str:
        card, amount = random.randrange(50_000), random.randrange(5, 200)
        return json.dumps({"card": card, "amount": amount, "paid_ms": int(time.time() * 1000)})

    def produce() -> None:
        start = written_at = time.monotonic()
        while not stopped.wait(1):
            now = time.monotonic()
            rate = 170 + 110 * math.sin((now - start) / 35)
            kafka.write(topic, [payment() for _ in range(int(rate * (now - written_at)))])
            written_at = now

    with KafkaServer.running("kafka") as kafka:
        topic = kafka.new_topic()
        producer = threading.Thread(target=produce)
        producer.start()
        try:
            yield PAYMENTS_JOB.format(topic=topic, address=kafka.address)
        finally:
            stopped.set()
            producer.join()


def capture(
    browser: Browser,
    name: str,
    last_card: str,
    directory: Path,
    first_card: str | None = None,
    text: str = "",
) -> None:
    """Save the current view as docs/images/web-ui-`name`.png.

    Args:
        last_card: The selector of the element below which the image is cropped.
        directory: The temporary directory, whose path must not be visible.
        first_card: The selector of the element above which the image is cropped, if any.
        text: A string that the image must show.
    """

    def screenshot() -> bytes | None:
        if text not in browser.text():
            return None
        browser.driver.execute_script(REPLACE_TEXT, str(directory), DISPLAYED_DIRECTORY)
        card = browser.find(last_card).rect
        top = int(browser.find(first_card).rect["y"]) - MARGIN + 1 if first_card else 0
        bottom = int(card["y"] + card["height"]) + MARGIN
        browser.resize(WIDTH, bottom)
        clip = {"x": 0, "y": top, "width": WIDTH, "height": bottom - top, "scale": 1}
        response = browser.driver.execute_cdp_cmd("Page.captureScreenshot", {"clip": clip})
        png = base64.b64decode(response["data"])
        # A refresh of the web UI may have restored the path before the screenshot was taken.
        page_text = browser.text()
        return png if text in page_text and str(directory) not in page_text else None

    image = browser.wait(screenshot, f"a screenshot without {directory}")
    assert image is not None
    assert len(image) < BYTES_MAX, f"the {name} screenshot has {len(image)} bytes"
    path = IMAGES / f"web-ui-{name}.png"
    path.write_bytes(image)
    print(f"Wrote {path.name} ({len(image) // 1000} KB)", flush=True)


def capture_all(
    cluster: StandaloneCluster, browser: Browser, directory: Path, sql_job: str
) -> None:
    """Run the demo jobs and take every screenshot."""
    rest = connect(cluster.client_options)
    browser.open(rest.web_address())  # the tab stores the token
    url = rest.page
    refunds_id = submit(cluster, directory / "refunds.py", REFUNDS_JOB)
    revenue_id = submit(cluster, directory / "revenue.py", REVENUE_JOB)
    payments_id = submit(cluster, directory / "payments.py", sql_job)
    light_theme = {"features": [{"name": "prefers-color-scheme", "value": "light"}]}
    browser.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", light_theme)
    browser.driver.execute_cdp_cmd("Emulation.setScrollbarsHidden", {"hidden": True})
    browser.resize(WIDTH)

    browser.open(f"{url}/#/jobs/{refunds_id}/exceptions")
    browser.find("h1 .badge", "FAILED")
    browser.see("3 times, with the same record")
    capture(browser, "exception", ".card:has(.trace)", directory)

    browser.open(f"{url}/#/jobs/{payments_id}/sql")
    capture(browser, "sql", ".card:has(.operators)", directory)

    print("Waiting about five minutes for the diagnosis", flush=True)
    browser.open(f"{url}/#/jobs/{revenue_id}")
    deadline = time.monotonic() + WAITS_MS / 1000 + DEADLINE_S
    while DIAGNOSIS not in browser.text():
        assert time.monotonic() < deadline, f"no bottleneck was reported in:\n{browser.text()}"
        time.sleep(1)
    capture(browser, "job", ".card:has(.graph)", directory, text=DIAGNOSIS)

    browser.open(f"{url}/#/jobs/{payments_id}")
    capture(browser, "charts", ".card:has(.charts)", directory, first_card=".card:has(.charts)")

    browser.open(f"{url}/#/jobs/{revenue_id}/checkpoints")
    browser.wait(lambda: len(browser.all("tbody .badge.done")) == CHECKPOINTS, "checkpoints")
    capture(browser, "checkpoints", ".card:has(table)", directory)

    browser.open(url)
    capture(browser, "overview", ".card:has(+ .foot)", directory, text=DIAGNOSIS)


def main() -> None:
    """Start Kafka, a cluster and a browser, take the screenshots, and stop all three."""
    with (
        tempfile.TemporaryDirectory(prefix="flowyarn-screenshots-") as name,
        payments_job() as sql_job,
        chromium() as browser,
    ):
        directory = Path(name).resolve()
        options = (
            f"execution.checkpointing.dir: {directory}/checkpoints\n"
            "execution.checkpointing.num-retained: 3\n"
            f"web.checkpoints.history: {CHECKPOINTS}"
        )
        cluster = StandaloneCluster(task_managers=2, slots=2, options=options)
        try:
            capture_all(cluster, browser, directory, sql_job)
        except BaseException:
            cluster.stop()  # also prints the cluster's logs
            raise
        with contextlib.redirect_stdout(io.StringIO()):
            cluster.stop()


if __name__ == "__main__":
    main()
