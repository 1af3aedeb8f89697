"""Browser tests of a session's web UI, accessed through the ResourceManager's proxy."""

from __future__ import annotations

import json
import re
import urllib.error
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest
from browser import Browser, chromium
from deadline import DEADLINE_S
from hadoop import Hadoop, User, wait_until

JOB = """
import time
from flowyarn.datastream import StreamExecutionEnvironment

env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(2)
numbers = env.generate_sequence(0, 10**9).map(lambda n: (time.sleep(0.005), n)[1]).name("parse")
numbers.key_by(lambda n: n % 7).reduce(lambda a, b: a + b).name("sum").print().name("out")
env.execute("clicks <img src=x onerror='window.hacked=1'>")
"""
NAME = "clicks <img src=x onerror='window.hacked=1'>"


class Session:
    """A session with one TaskManager of two slots."""

    def __init__(self, user: User, application_id: str) -> None:
        self.user = user
        self.application_id = application_id
        self.tracking_url = user.hadoop.application(application_id)["trackingUrl"]
        self.page = f"{self.tracking_url}pages/flow/"

    def submit(self) -> str:
        (self.user.work / "job.py").write_text(JOB)
        done = self.user.flow("run", "-d", "-yid", self.application_id, "job.py")
        match = re.search(r"JobID ([0-9a-f]{32})", done.stdout)
        assert match, done.stdout + done.stderr
        return match[1]

    def ask(self, method: str, path: str) -> tuple[int, Any]:
        """Send a request through the ResourceManager's proxy and return the status and body."""
        request = urllib.request.Request(self.page + path, method=method)
        try:
            with urllib.request.urlopen(request, timeout=DEADLINE_S) as answer:
                return answer.status, json.loads(answer.read() or b"null")
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()

    def wait_for(self, job_id: str, state: str) -> None:
        def reached() -> bool:
            return bool(self.ask("GET", f"jobs/{job_id}/status")[1]["status"] == state)

        wait_until(reached, f"{job_id} is {state}")


@pytest.fixture(scope="module")
def session(hadoop: Hadoop) -> Iterator[Session]:
    user = hadoop.user(machine="web")
    size = ("-n", 1, "-s", 2, "-jm", 768, "-tm", 512, "-D", "heartbeat.interval=500ms")
    done = user.yarn_session(*size, "-nm", "web", "-d")
    match = re.search(r"application_\d+_\d+", done.stdout)
    assert match, done.stdout + done.stderr
    yield Session(user, match[0])
    if hadoop.application(match[0])["state"] == "RUNNING":
        user.yarn_session("-id", match[0], stdin="stop\n")
        hadoop.wait_for_state(match[0])


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as browser:
        yield browser


@pytest.mark.extended
def test_tracking_url_leads_to_web_ui(session: Session, browser: Browser) -> None:
    job_id = session.submit()
    browser.open(session.tracking_url)
    browser.see("Skein")
    browser.click("#servicePages")
    first = browser.find(".dropdown-menu a")
    assert first.text == "flowyarn"
    browser.complaints()  # discard messages from skein's own page
    first.click()
    browser.find(".tile", "TaskManagers")
    browser.see(session.application_id)

    browser.click("a", NAME)
    browser.find("h1", NAME)
    browser.find(".badge.good", "RUNNING")
    browser.wait(lambda: len(browser.all("svg .node")) == 2, "two vertices")
    browser.find("svg .edge", "HASH")
    browser.click("svg .node", "sum")
    browser.wait(lambda: len(browser.all("tbody tr")) == 4, "two subtasks, two vertices")

    browser.click("#nav a", "TaskManagers")
    browser.find("td.name", "taskmanager-1-1")
    browser.wait(lambda: len(browser.all(".slots .taken")) == 2, "two slots in use")
    browser.click("td a", "logs")
    browser.see("Registered with the JobManager")
    browser.click(".files a", "taskmanager.out")
    lines = browser.wait(lambda: len(browser.all(".lines li")), "printed lines")
    browser.wait(lambda: len(browser.all(".lines li")) > lines, "more lines: it is followed")
    assert not [link for link in browser.all(".files a") if link.text == "launch_container.sh"]

    browser.open(f"{session.page}#/jobs/{job_id}")
    browser.click("button", "Cancel job")
    browser.click("dialog button", "Cancel the job")
    browser.find("h1 .badge", "CANCELED")
    assert browser.run("return window.hacked === undefined")
    # The browser requests the icon of skein's page in the background, and YARN has none.
    assert [message for message in browser.complaints() if "/favicon.ico" not in message] == []


@pytest.mark.extended
def test_tracking_url_from_yarn_cli_leads_to_web_ui(session: Session, browser: Browser) -> None:
    report = session.user.run("yarn", "application", "-status", session.application_id).stdout
    match = re.search(r"Tracking-URL : (\S+)", report)
    assert match, report
    # This is the ApplicationMaster's own address. It redirects clients to the proxy unless they
    # connect from the proxy's host, which all clients on this machine do.
    browser.open(match[1])
    browser.click("#servicePages")
    browser.click(".dropdown-menu a", "flowyarn")
    browser.find(".tile", "TaskManagers")


@pytest.mark.extended
def test_web_ui_url_works_without_trailing_slash(session: Session, browser: Browser) -> None:
    browser.open(session.page.rstrip("/"))
    browser.find(".tile", "TaskManagers")
    assert browser.driver.current_url.startswith(session.page)


def test_yarn_proxy_forwards_only_get_and_put_requests(session: Session) -> None:
    first, second = session.submit(), session.submit()
    session.wait_for(first, "RUNNING")
    assert session.ask("POST", "jobs")[0] == 405
    assert session.ask("DELETE", "cluster")[0] == 405
    assert session.ask("PUT", "jobs")[0] == 405
    assert session.ask("PUT", f"jobs/{first}?mode=cancel")[0] == 202
    session.wait_for(first, "CANCELED")
    assert session.ask("GET", f"jobs/{second}/yarn-cancel")[0] == 202
    session.wait_for(second, "CANCELED")
    assert session.ask("GET", "taskmanagers/taskmanager-1-1/thread-dump")[1]["threadInfos"]


def test_session_can_be_stopped_through_yarn_proxy(hadoop: Hadoop, session: Session) -> None:
    assert session.ask("PUT", "cluster")[0] == 200
    ended = hadoop.wait_for_state(session.application_id)
    assert (ended["state"], ended["finalStatus"]) == ("FINISHED", "SUCCEEDED")
