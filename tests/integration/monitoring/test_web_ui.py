"""The web UI in a real browser, served by a standalone cluster and by direct and proxied apps."""

from __future__ import annotations

import asyncio
import contextlib
import http.server
import json
import re
import socket
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from browser import Browser, chromium
from deadline import DEADLINE_S
from selenium.webdriver import ActionChains, Keys

from flowyarn.client.connect import connect
from flowyarn.common.configuration import Configuration
from flowyarn.datastream import RuntimeExecutionMode
from flowyarn.system.clock import SystemClock
from flowyarn.table import StreamTableEnvironment
from flowyarn_engine.checkpoint import messages as msg
from flowyarn_engine.jobmanager.control.control_plane import HEARTBEAT_TIMER, SubmitJob, TimerFired
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.jobmaster.job_messages import FailureRecord
from flowyarn_engine.jobmanager.jobmaster.metric_history import CheckpointPoint, Point, VertexPoint
from flowyarn_engine.rest.listener import RestServer
from flowyarn_engine.rest.server import create_app, create_proxied_app
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.auth import page_token
from tests.unit.engine.checkpoint.watched import WatchedJob
from tests.unit.engine.jobmanager.graphs import graph, vertex_id

pytestmark = [pytest.mark.integration, pytest.mark.external]

#: A job name that runs a script if the web UI renders it as HTML.
EVIL = "clicks <img src=x onerror='window.hacked=1'> & <script>window.hacked=1</script>"


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as browser:
        yield browser


@pytest.fixture(autouse=True)
def quiet_console(browser: Browser) -> Iterator[None]:
    """Assert that the test caused no script injection, console error or security policy
    violation.
    """
    browser.resize(1280)
    yield
    assert browser.run("return window.hacked === undefined")
    browser.open("about:blank")
    # The web UI keeps polling after a test has stopped its own server.
    assert [text for text in browser.complaints() if "ERR_CONNECTION_REFUSED" not in text] == []


class Site:
    """A cluster, the URL of its web UI, and its log directory."""

    def __init__(self, cluster: Any, logs: Path) -> None:
        self.cluster = cluster
        self.logs = logs
        self.url = connect(cluster.client_options).page


@pytest.fixture(scope="module")
def site(
    browser: Browser, start_cluster_of_module: Any, tmp_path_factory: pytest.TempPathFactory
) -> Site:
    logs = tmp_path_factory.mktemp("log")
    options = f"env.log.dir: {logs}\nweb.refresh-interval: 1 s\nsecurity.rest.token: hush-hush"
    cluster = start_cluster_of_module(task_managers=2, slots=2, options=options)
    browser.open(connect(cluster.client_options).web_address())  # the tab stores the token
    browser.find(".tile", "TaskManagers")
    return Site(cluster, logs)


@pytest.fixture(scope="module")
def endless(site: Site) -> Iterator[str]:
    """The ID of a long-running job."""
    env = site.cluster.environment(2)

    def work(number: int) -> tuple[int, int]:
        time.sleep(0.01)
        return number % 7, number

    numbers = env.generate_sequence(0, 10**9).map(work).name("parse")
    even = numbers.filter(lambda pair: pair[1] % 2 == 0).name("even").rebalance()
    even.map(lambda pair: pair).name("look up").key_by(lambda pair: pair[0]).map(
        lambda pair: pair
    ).name("join").print().name("out")
    client = env.execute_async(EVIL)
    yield str(client.get_job_id())
    client.cancel().result(DEADLINE_S)


@pytest.fixture(scope="module")
def failed(site: Site) -> str:
    """The id of a job that failed."""
    env = site.cluster.environment(1)

    def fail(number: int) -> int:
        raise ValueError(f"<b>{number}</b> is not a price")

    env.from_collection([7]).map(fail).print()
    client = env.execute_async("prices")
    assert client.get_job_execution_result().exception(DEADLINE_S) is not None
    return str(client.get_job_id())


def test_overview_shows_cluster_and_jobs(
    browser: Browser, site: Site, endless: str, failed: str
) -> None:
    browser.open(site.url)
    browser.find(".tile", "TaskManagers")
    browser.see("2 / 4")
    assert EVIL in browser.find("tr", endless).text
    browser.find("tr", "prices").find_element("css selector", ".badge.bad")
    assert not browser.all("main img")
    assert browser.driver.title == "Overview · flowyarn"


def test_token_pasted_into_an_open_tab_enables_job_actions(
    browser: Browser, site: Site, endless: str
) -> None:
    browser.open(site.url)
    browser.run("sessionStorage.clear()")
    browser.open(f"{site.url}/#/jobs/{endless}/exceptions")
    browser.see("flow web")
    # Only the fragment changes, so the browser does not reload the page.
    browser.driver.get(connect(site.cluster.client_options).web_address())
    browser.click("a", EVIL)
    browser.find("button", "Cancel")
    assert all("401" in text for text in browser.complaints()), "expected only HTTP 401 errors"


def test_job_page_draws_job_graph(browser: Browser, site: Site, endless: str) -> None:
    browser.open(site.url)
    browser.click("a", EVIL)
    browser.find("h1", EVIL)
    browser.wait(lambda: len(browser.all("svg .node")) == 3, "three vertices")
    assert len(browser.all("svg .edge")) == 2
    browser.find("svg .edge", "REBALANCE")
    browser.find("svg .edge", "HASH")
    places = browser.run(
        "return [...document.querySelectorAll('.node .box')].map(b => b.getBBox().x)"
    )
    assert places == sorted(set(places)), "vertices must run left to right without overlap"  # type: ignore[arg-type,call-overload]

    def records() -> int:
        return int(browser.all("tbody td.num")[1].get_attribute("title").replace(",", ""))  # type: ignore[union-attr]

    before = browser.wait(records, "records")
    browser.wait(lambda: records() > before, "more records")


@pytest.mark.extended
def test_enter_key_opens_the_details_of_the_focused_job_vertex(
    browser: Browser, site: Site, endless: str
) -> None:
    browser.open(f"{site.url}/#/jobs/{endless}")
    vertex = browser.find("svg .node", "join")
    browser.run("document.querySelector('svg .node:last-of-type').focus()")
    vertex.send_keys("\ue007")  # Enter
    browser.find("h2", "join")
    subtasks = browser.find("[aria-label^='Subtasks of join']")
    assert len(subtasks.find_elements("css selector", "tbody tr")) == 2
    assert subtasks.find_element("css selector", "tbody td").text == "0 (1/2)"
    browser.find("svg .node.chosen", "join")
    browser.find(".facts dd", "computing in functions")
    browser.find(".facts dd", "of work")


def test_busy_vertex_is_marked_as_the_bottleneck(
    browser: Browser, site: Site, endless: str
) -> None:
    browser.open(f"{site.url}/#/jobs/{endless}")
    node = browser.find("svg .node.bottleneck", "parse")
    assert re.search(r"Busy\s+(9\d|100)%.*BOTTLENECK", node.text, re.DOTALL), node.text
    fills = [bar.value_of_css_property("fill") for bar in browser.all(".node .filled")]
    assert fills[0] != fills[-2], "a saturated and an idle vertex must differ in color"
    assert re.search(r"\d%", browser.find("[aria-label=Vertices] tr", "BOTTLENECK").text)


@pytest.mark.extended
def test_subtask_rate_is_not_computed_from_the_previously_selected_vertex(
    browser: Browser, site: Site, endless: str
) -> None:
    browser.open(f"{site.url}/#/jobs/{endless}")
    browser.click("[aria-label=Vertices] a", "join")
    browser.find("h2", "join")
    browser.run("""
        new MutationObserver(() => {
          window.firstRow ??= document.querySelector("[aria-label*='Subtasks of Source'] tbody tr")
            ?.textContent;
        }).observe(document.body, { childList: true, subtree: true });""")
    browser.click("[aria-label=Vertices] a", "parse")
    first_row = browser.wait(lambda: browser.run("return window.firstRow"), "the subtasks")
    assert "/s" not in str(first_row), "a rate needs two samples of the same vertex"


@pytest.mark.extended
def test_result_of_an_action_is_not_shown_on_another_job(
    browser: Browser, site: Site, endless: str, failed: str
) -> None:
    browser.open(f"{site.url}/#/jobs/{endless}")
    browser.click("button", "Savepoint")
    browser.run("""
        const realFetch = fetch;
        window.fetch = (path, options) => options.method !== "PUT" ? realFetch(path, options)
          : new Promise((resolve) => { window.respond = resolve; });""")
    browser.click("dialog button", "Take savepoint")
    browser.run(f"location.hash = '#/jobs/{failed}'")
    browser.find("h1", "prices")
    browser.run("""
        respond(new Response('{"errors": ["the disk is full"]}', { status: 500 }));
        document.title = "";""")
    browser.wait(lambda: browser.driver.title, "a redraw")
    browser.run('document.title = ""')
    browser.wait(lambda: browser.driver.title, "another redraw")
    assert "the disk is full" not in browser.text()


@pytest.mark.extended
def test_polling_continues_after_an_invalid_response(browser: Browser, site: Site) -> None:
    browser.open(site.url)
    browser.find(".tile", "TaskManagers")
    browser.run("window.realFetch = fetch; window.fetch = async () => new Response('<html>')")
    browser.find("#banner", "The response is incomplete or invalid")
    browser.run("window.fetch = realFetch")
    browser.wait(lambda: not browser.all("#banner p"), "a successful refresh")


def test_sql_tab_shows_statement_and_operators_without_secrets(
    browser: Browser, site: Site
) -> None:
    tables = StreamTableEnvironment.create(site.cluster.environment(1))
    tables.execute_sql("CREATE TABLE orders (amount INT) WITH ('connector' = 'datagen')")
    tables.execute_sql("CREATE TABLE large (amount INT) WITH ('connector' = 'blackhole')")
    result = tables.execute_sql(
        "INSERT INTO large SELECT amount FROM orders /*+ OPTIONS('number-of-rows' = '3') */ "
        "WHERE amount > 47114711"
    )
    result.wait()
    client = result.get_job_client()
    assert client is not None
    job = f"jobs/{client.get_job_id()}"
    browser.open(f"{site.url}/#/{job}")
    browser.click(".tabs a", "SQL")
    browser.find(".statement", "FROM orders /*+ OPTIONS(******) */ WHERE amount > 47114711")
    browser.find(".operators li", "TableSourceScan(table=[orders], fields=[amount])")
    browser.find(".operators li", "where=[(amount > ?)]")
    browser.find(".operators li", "Sink(table=[large], fields=[amount])")
    browser.resize(400)
    assert browser.run("return document.documentElement.scrollWidth <= innerWidth")
    # A browser without the token is not the owner.
    browser.open(f"http://127.0.0.1:{site.cluster.rest_port}/#/{job}/sql")
    browser.find(".statement", "WHERE amount > ?")
    for path in (job, f"{job}/plan", f"{job}/statements"):
        body = browser.run(f"return fetch('{path}').then((response) => response.text())")
        assert "amount" in str(body) and "47114711" not in str(body)
    browser.open("about:blank")  # abort requests whose 401 would arrive after the test
    assert all("401" in text for text in browser.complaints()), "expected only HTTP 401 errors"


@pytest.mark.extended
def test_profile_tab_shows_flame_graph(browser: Browser, site: Site, endless: str) -> None:
    browser.open(f"{site.url}/#/jobs/{endless}")
    browser.click(".tabs a", "Profile")
    browser.click("button", "Sample for 10 s")
    browser.find(".flames text", "work (test_web_ui.py:")
    calls = "document.querySelector('.flames > svg')"
    for call, is_wide in (("subtask 0", True), (EVIL, False)):
        click = "previousSibling.dispatchEvent(new MouseEvent('click'))"
        texts = "[...document.querySelectorAll('.flames text')]"
        browser.run(f"{texts}.find(t => t.textContent === {json.dumps(call)}).{click}")
        assert browser.run(f"return parseFloat({calls}.getAttribute('width')) > 100") is is_wide


def test_exceptions_tab_shows_user_traceback(browser: Browser, site: Site, failed: str) -> None:
    browser.open(f"{site.url}/#/jobs/{failed}")
    browser.click(".tabs a", "Exceptions")
    trace = browser.find("pre.trace").text
    assert "raise ValueError" in trace
    assert "ValueError: <b>7</b> is not a price" in trace
    browser.find("h2", "ValueError")


def test_batch_job_page_shows_stages(browser: Browser, site: Site) -> None:
    env = site.cluster.environment(5)
    env.set_runtime_mode(RuntimeExecutionMode.BATCH)
    env.from_sequence(0, 99).key_by(lambda number: number % 7).reduce(max).name("largest").print()
    client = env.execute_async()
    client.get_job_execution_result().result(DEADLINE_S)
    browser.open(f"{site.url}/#/jobs/{client.get_job_id()}")
    row = browser.find('[aria-label="Stages"] tr', "largest")
    assert re.search(r"5 of 5\s+0\s+0\s+[1-9][\d.]* Ki?B\s+0 B", row.text), row.text


def test_job_is_canceled_after_confirmation(browser: Browser, site: Site) -> None:
    env = site.cluster.environment(1)
    env.generate_sequence(0, 10**9).map(lambda n: (time.sleep(0.01), n)[1]).print()
    client = env.execute_async("to be cancelled")
    browser.open(f"{site.url}/#/jobs/{client.get_job_id()}")
    browser.click("button", "Cancel job")
    browser.click("dialog button", "Back")
    browser.wait(lambda: not browser.all("dialog"), "closed question")
    browser.click("button", "Cancel job")
    browser.click("dialog button", "Cancel the job")
    browser.find("h1 .badge", "CANCELED")
    browser.wait(lambda: not browser.all("#cancel"), "page without the button")


@pytest.mark.extended
def test_job_page_buttons_take_a_savepoint_rescale_the_job_and_stop_it(
    browser: Browser, site: Site, tmp_path: Path
) -> None:
    env = site.cluster.environment(1)
    env.generate_sequence(0, 10**9).map(lambda n: (time.sleep(0.01), n)[1]).print()
    client = env.execute_async("to be stopped")
    browser.open(f"{site.url}/#/jobs/{client.get_job_id()}")
    browser.click("button:enabled", "Savepoint")
    browser.type("dialog input", str(tmp_path))
    browser.click("dialog button", "Take savepoint")
    browser.find(".notice", f"Savepoint stored in {tmp_path}/savepoint-")
    browser.click("button:enabled", "Rescale")
    browser.type("dialog input", "\ue009a\ue0002")  # Ctrl-A, to replace the current value
    browser.click("dialog button", "Rescale")
    browser.find(".notice", "The job runs with parallelism 2.")
    browser.click("button:enabled", "Stop")
    browser.click("dialog button", "Stop the job")
    browser.find(".notice", "no savepoint directory is configured")
    browser.click("button:enabled", "Stop")
    browser.type("dialog input", str(tmp_path))
    browser.click("dialog button", "Stop the job")
    browser.find("h1 .badge", "FINISHED")
    assert len(list(tmp_path.glob("savepoint-*"))) == 2


@pytest.mark.extended
@pytest.mark.parametrize("name", ["  ", "long " * 200, "日本語 \u202e🚀", "constructor"])
def test_job_with_unusual_name_is_listed_and_displayed(
    browser: Browser, site: Site, name: str
) -> None:
    env = site.cluster.environment(1)
    env.from_collection([7]).print()
    client = env.execute_async(name)
    client.get_job_execution_result().result(DEADLINE_S)
    browser.open(site.url)
    link = f"td.name a[href$='{client.get_job_id()}']"
    assert browser.find(link).size["height"] < 200, "a name must fit in a few lines"
    browser.click(link)
    title = name.strip() or str(client.get_job_id())
    browser.find("h1", " ".join(title[:190].split()))
    browser.find("h1 .badge", "FINISHED")


@pytest.mark.extended(except_for=["jobs/%E0%A4"])
@pytest.mark.parametrize("address", ["jobs/%E0%A4", "constructor", "%", "jobs"])
def test_malformed_url_shows_fallback_page(browser: Browser, site: Site, address: str) -> None:
    browser.open(f"{site.url}/#/{address}")
    browser.find("h1", "Not found") if "jobs/" in address else browser.find(".tile", "TaskManagers")
    browser.open("about:blank")  # abort requests whose 400 would arrive after the test
    assert all("400" in complaint for complaint in browser.complaints()), (
        "expected only HTTP 400 errors"
    )


@pytest.mark.extended
def test_task_managers_are_shown(browser: Browser, site: Site, endless: str) -> None:
    browser.open(f"{site.url}/#/taskmanagers")
    browser.wait(lambda: len(browser.all("tbody tr")) == 2, "two TaskManagers")
    browser.wait(lambda: len(browser.all(".slots .taken")) == 2, "two slots in use")
    browser.find("tbody td", " MiB of ")
    browser.click("tbody td.name a")
    browser.find("h2", "Slots in use")
    browser.click("a", "Threads")
    browser.click("summary", "MainThread")
    browser.see("task_manager.py")


@pytest.mark.extended
def test_log_view_supports_follow_and_search(browser: Browser, site: Site) -> None:
    browser.open(f"{site.url}/#/logs")
    browser.see("JobManager is up")
    (log,) = site.logs.glob("*jobmanager*.log")
    with log.open("a") as file:
        file.write("2026-01-01 ERROR something <i>new</i> happened\nhalf a ")
    browser.find(".lines .error", "something <i>new</i> happened")
    with log.open("a") as file:
        file.write("line\n")
    browser.wait(lambda: browser.all(".lines li")[-1].text == "half a line", "a line in two parts")
    browser.type("#log-search", "NEW</i>")
    assert browser.find("mark").text == "new</i>"
    browser.click("label", "only matching lines")
    browser.wait(
        lambda: (
            [line.text for line in browser.all(".lines li") if line.is_displayed()]
            == ["2026-01-01 ERROR something <i>new</i> happened"]
        ),
        "nothing else",
    )
    browser.click("a", "taskmanager")
    browser.see("Registered with the JobManager")


def test_configuration_page_hides_secret_values(browser: Browser, site: Site) -> None:
    browser.open(f"{site.url}/#/configuration")
    browser.find("td", "security.rest.token")
    assert "hush-hush" not in browser.text()
    browser.type("input[type=search]", "refresh")
    browser.wait(lambda: len(browser.all("tbody tr")) == 1, "one option")


def test_unknown_job_shows_not_found(browser: Browser, site: Site) -> None:
    browser.open(f"{site.url}/#/jobs/{'0' * 32}")
    browser.see(f"Job {'0' * 32} not found")
    browser.open("about:blank")  # abort requests whose 404 would arrive after the test
    complaints = browser.complaints()
    assert complaints and all("404" in complaint for complaint in complaints), (
        "expected only HTTP 404 errors"
    )


@pytest.mark.extended(except_for=["-900", "logs-360"])
@pytest.mark.parametrize("width", [900, 360])
@pytest.mark.parametrize("page", ["", "jobs", "taskmanagers", "logs", "configuration"])
def test_pages_do_not_overflow_narrow_window(
    browser: Browser, site: Site, endless: str, width: int, page: str
) -> None:
    browser.resize(width)
    browser.open(f"{site.url}/#/{page}{f'/{endless}' if page == 'jobs' else ''}")
    browser.find(".card")
    browser.wait(
        lambda: browser.run("return document.documentElement.scrollWidth <= innerWidth"),
        "page without a horizontal scroll bar",
    )


# --------------------------------------------------------------------- ASGI apps without a cluster


@contextlib.contextmanager
def served(make: Callable[[JobManager], Any], port: int = 0) -> Iterator[int]:
    """Serve the app that `make` creates in a separate thread, and yield its port."""
    loop = asyncio.new_event_loop()
    listener = socket.create_server(("127.0.0.1", port))
    manager = JobManager(Configuration(), SystemClock(), epoch="e1")
    server = RestServer(make(manager), [listener])

    async def begin() -> None:
        manager.start()
        server.start()

    async def end() -> None:
        await manager.close(grace_s=0.1)
        await server.close()

    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        asyncio.run_coroutine_threadsafe(begin(), loop).result(DEADLINE_S)
        yield listener.getsockname()[1]
        asyncio.run_coroutine_threadsafe(end(), loop).result(DEADLINE_S)
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


def with_checkpoints(manager: JobManager) -> Any:
    """Create an app with a restarted job whose third checkpoint is waiting for a map subtask."""
    plane, since_ms = manager._plane, manager.now_ms() - 50_500 * 3600  # 2 days and 2.5 hours ago
    job = graph("source*1 -HASH-> map*2")
    job.configuration["execution.checkpointing.interval"] = "1 s"
    plane.handle(SubmitJob(job, since_ms))
    master: Any = plane.dispatcher.job("1" * 32)
    reason = pb.Failure(error_class="ValueError", message="<b>7</b> is not a price")
    master.failures.restart_causes = [FailureRecord(reason, since_ms, "map (2/2)#0")]
    master.restarts = 1
    watched = WatchedJob()
    watched.checkpoint(1, since_ms)
    watched.begin(2, since_ms + 1000)
    watched.hear(msg.Declined(2, "the directory <b>/full</b> cannot be written", since_ms + 1050))
    watched.begin(3, since_ms + 2000)
    watched.acknowledge(3, "s", "m2", at_ms=since_ms + 2040)
    master.checkpoints.history = watched.history
    return create_app(manager, Configuration(), token=None)


@pytest.mark.extended
def test_checkpoints_tab_shows_checkpoints_and_restarts(browser: Browser) -> None:
    with served(with_checkpoints) as port:
        browser.open(f"http://localhost:{port}/#/jobs/{'1' * 32}/checkpoints")
        browser.find("dl", "Last completed\n1 · 2 d 2 h ago\nSize\n30 B\nDuration\n300 ms")
        browser.see("Checkpoint 3, triggered 2 d 2 h ago, is waiting for Map (1/2).")
        browser.see("Checkpoint 2 failed 2 d 2 h ago: the directory <b>/full</b> cannot be written")
        browser.find("[aria-label=Restarts] tr", "ValueError: <b>7</b> is not a price in map (2/2)")
        states = [badge.text for badge in browser.all("[aria-label=Checkpoints] .badge")]
        assert states == ["IN_PROGRESS", "FAILED", "COMPLETED"]
        browser.click("[aria-label=Checkpoints] a", "3")
        vertices = "[aria-label='Checkpoint 3 by vertex'] tr"
        browser.find(vertices, "map 1 / 2 40 ms 10 B")
        browser.click("a", "Close")
        browser.wait(lambda: not browser.all(vertices), "closed checkpoint")


def with_an_error_that_comes_again(manager: JobManager) -> Any:
    """Create an app with a job that restarted three times because of the same error."""
    plane, now_ms = manager._plane, manager.now_ms()
    plane.handle(SubmitJob(graph("source*1"), now_ms))
    master: Any = plane.dispatcher.job("1" * 32)
    reason = pb.Failure(error_class="ValueError", message="secret")
    master.failures.restart_causes = [FailureRecord(reason, now_ms, "source (1/1)#0")] * 3
    master.restarts = 3
    plane.handle(TimerFired(HEARTBEAT_TIMER, now_ms))
    return create_app(manager, Configuration(), token=None)


@pytest.mark.extended
def test_diagnosis_is_shown_on_overview_and_job_page(browser: Browser) -> None:
    with served(with_an_error_that_comes_again) as port:
        diagnosis = "Restarted 3 times for the same error: ValueError"
        browser.open(f"http://localhost:{port}/")
        browser.find("td.name .wrong", diagnosis)
        browser.open(f"http://localhost:{port}/#/jobs/{'1' * 32}/checkpoints")
        browser.find(
            ".notice", f"{diagnosis}. Hint: see Exceptions in the web UI, or run flow logs."
        )
        browser.find(".notice code", "flow logs")


@pytest.mark.extended
def test_missing_slots_are_shown_on_overview_and_job_page(browser: Browser) -> None:
    with served(with_an_error_that_comes_again) as port:
        for page, selector in (
            ("", "td.name .wrong"),
            (f"#/jobs/{'1' * 32}/checkpoints", ".notice"),
        ):
            browser.open(f"http://localhost:{port}/{page}")
            browser.find(selector, "Waiting for slots since ")
            browser.find(selector, ": asked for 1 slot, 0 free")
            browser.find(f"{selector} time")


def with_a_past(manager: JobManager) -> Any:
    """Create an app with a job that has 30 minutes of metrics and several past failures."""
    plane, now_ms = manager._plane, manager.now_ms()
    job = graph("source*1")
    job.plan_json = json.dumps({"nodes": [{"id": vertex_id("source")}]})
    plane.handle(SubmitJob(job, now_ms))
    master: Any = plane.dispatcher.job("1" * 32)
    trace = 'Traceback\n  File "job.py", line 7, in parse\n'
    for record in ("r=7", "r=7", "r=8"):
        reason = pb.Failure(
            error_class="ValueError", traceback=trace, detail=f"called with {record}"
        )
        master.failures.history.append(FailureRecord(reason, now_ms, "source (1/1)#0"))
    lost = pb.Failure(error_class="TaskManagerLost", message="it is gone", hint="look there")
    master.failures.history += [FailureRecord(lost, now_ms, host=host) for host in ("a", "b")]
    for minute in range(30):
        at_ms = now_ms - 60_000 * (30 - minute)
        point = VertexPoint(100.0 * minute, 0.5, 0.0, lag=2000.0 * minute)
        vertices = {vertex_id("source"): VertexPoint() if minute == 27 else point}
        master.trend.points.append(Point(at_ms, vertices, CheckpointPoint(at_ms, 250, 3 << 20)))
    # The JobManager would add a sample after ten seconds, which shifts the selection in a chart.
    master.trend.add = lambda *_: None
    return create_app(manager, Configuration(), token=None)


def test_job_page_groups_repeated_exceptions_and_shows_their_count(browser: Browser) -> None:
    with served(with_a_past) as port:
        browser.open(f"http://localhost:{port}/#/jobs/{'1' * 32}/exceptions")
        browser.find("h2", "ValueError3 times, with different records")
        browser.find("h2", "TaskManagerLost2 times")
        browser.find("p", "On b, earlier on a")
        browser.find("pre.trace", "Hint: look there")
        assert len(browser.all("pre.trace")) == 2


@pytest.mark.extended
def test_charts_have_axes_gaps_and_a_readout(browser: Browser) -> None:
    with served(with_a_past) as port:
        browser.open(f"http://localhost:{port}/#/jobs/{'1' * 32}")
        chart = browser.find(".chart", "Watermark lag")

        def labels(selector: str) -> list[str]:
            return [element.text for element in chart.find_elements("css selector", selector)]

        assert labels(".value-axis text") == ["0", "20 s", "40 s", "1 min"]
        assert re.fullmatch(r"(\d\d:\d0 ?){3,4}", " ".join(labels(".time-axis text")))
        line = chart.find_element("css selector", ".plot .series").get_attribute("d")
        assert str(line).count("M") == 2, "the missing sample must interrupt the line"
        assert labels(".values b") == ["58 s"]
        plot = chart.find_element("css selector", ".plot")
        plot.send_keys(Keys.LEFT)
        assert labels(".values b") == ["56 s"]
        plot.send_keys(Keys.LEFT)
        assert labels(".values b") == ["no data"]
        ActionChains(browser.driver).move_to_element(plot).perform()
        browser.wait(lambda: labels(".values b") == ["30 s"], "the value under the pointer")
        assert "2.9K/s" in browser.find(".chart", "Throughput").text
        assert "250 ms" in browser.find(".chart", "Checkpoint duration").text
        assert "pendingRecords" in browser.find(".chart:has(.no-data)", "Consumer lag").text
        browser.resize(400)
        assert browser.run("return document.documentElement.scrollWidth <= innerWidth")


def test_web_ui_prompts_for_required_token(browser: Browser) -> None:
    def make(manager: JobManager) -> Any:
        return create_app(manager, Configuration(), token="right", token_for_all=True)

    with served(make) as port:
        browser.open(f"http://localhost:{port}/")
        browser.type("#token", "wrong\n")
        browser.see("The token is invalid")
        assert all("401" in complaint for complaint in browser.complaints()), (
            "expected only HTTP 401 errors"
        )
        browser.type("#token", "right\n")
        browser.find(".tile", "TaskManagers")
        browser.run("sessionStorage.clear()")
        browser.open(f"http://localhost:{port}/#token=right")
        browser.find(".tile", "TaskManagers")
        assert "right" not in browser.driver.current_url
        browser.driver.refresh()
        browser.find(".tile", "TaskManagers")


def test_web_ui_uses_relative_urls_behind_proxy_prefix(browser: Browser) -> None:
    prefix = "c0ffee" * 6

    def make(manager: JobManager) -> Any:
        return create_proxied_app(manager, Configuration(), prefix=prefix)

    with served(make) as port:
        browser.open(f"http://127.0.0.1:{port}/{prefix}/")
        browser.find(".tile", "TaskManagers")
        browser.click("#nav a", "Configuration")
        browser.find("h1", "Configuration")
        urls = browser.run("return performance.getEntriesByType('resource').map(e => e.name)")
        assert isinstance(urls, list) and urls
        assert all(url.startswith(f"http://127.0.0.1:{port}/{prefix}/") for url in urls)


#: A service worker that persists in the browser and intercepts navigation. It responds with a page
#: that requests an endpoint restricted to the cluster's owner.
SERVICE_WORKER = """
self.addEventListener("install", () => self.skipWaiting());
self.addEventListener("activate", (event) => event.waitUntil(clients.claim()));
self.addEventListener("fetch", (event) => {
  if (event.request.mode !== "navigate") return;
  const page = `<script>fetch("/jobmanager/config")
    .then((answer) => document.title = "heard " + answer.status)</script>`;
  event.respondWith(new Response(page, { headers: { "Content-Type": "text/html" } }));
});
"""
REGISTER = """<script>navigator.serviceWorker.register("/worker.js")
  .then(() => navigator.serviceWorker.ready).then(() => document.title = "in")</script>"""


class _Squatter(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        is_worker = self.path == "/worker.js"
        body = (SERVICE_WORKER if is_worker else REGISTER).encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/javascript" if is_worker else "text/html")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments: Any) -> None:
        pass


def test_service_worker_planted_by_an_attacker_cannot_act_as_the_cluster_owner(
    browser: Browser,
) -> None:
    """An attacker listened on the port while no cluster ran, and the owner's browser visited it."""
    squatter = http.server.ThreadingHTTPServer(("127.0.0.1", 0), _Squatter)
    thread = threading.Thread(target=squatter.serve_forever, args=(0.01,))
    thread.start()
    port = squatter.server_address[1]
    try:
        browser.open(f"http://localhost:{port}/")
        browser.wait(lambda: browser.driver.title == "in", "service worker")
    finally:
        squatter.shutdown()
        thread.join()
        squatter.server_close()

    def make(manager: JobManager) -> Any:
        return create_app(manager, Configuration(), token="t", page_host="c0ffee.localhost")

    with served(make, port):
        browser.open(f"http://localhost:{port}/")
        browser.wait(lambda: browser.driver.title.startswith("heard"), "answer")
        assert browser.driver.title == "heard 401"
        browser.complaints()  # discard the errors from the attacker's pages
        browser.open(f"http://c0ffee.localhost:{port}/#token={page_token('t', 'c0ffee.localhost')}")
        browser.click("#nav a", "Configuration")
        browser.find("h1", "Configuration")
        # Without the token, the web UI shows only unrestricted data and refers to `flow web`.
        browser.open(f"http://127.0.0.1:{port}/#/configuration")
        browser.see("flow web")
        browser.click("#nav a", "Overview")
        browser.find(".tile", "TaskManagers")
        complaints = browser.complaints()
        assert all("401" in complaint for complaint in complaints), complaints
