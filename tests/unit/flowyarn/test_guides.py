"""Tests that run the code blocks of the README and the guides unmodified, in page order.

These guides have separate tests: `debugging`, `hive`, `lake-tables`, `rehearsing`, `savepoints`,
`slow-jobs`, `testing` and `writing-a-connector`.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import yaml

HOME = Path(__file__).parents[3]

#: Setup code that each guide assumes. These jobs need a server, so they are built but not run.
GIVEN = {
    "database-changes": "",
    "databases": "bills = env.from_collection([(1, 2.5)])",
    "fault-tolerance": (
        "from flowyarn.common import RestartStrategies\n"
        "from flowyarn.datastream import RuntimeExecutionMode"
    ),
    "files": (
        "from flowyarn.common import Encoder, SimpleStringSchema\n"
        "from flowyarn.datastream.connectors.file_system import FileSink, FileSource\n"
        "from flowyarn.datastream.connectors.file_system import StreamFormat\n"
        "midnight_ms = 0\n"
        "form = StreamFormat.text_line_format()\n"
        "files = FileSource.for_record_stream_format(form, 'orders').build()\n"
        "builder = FileSink.for_row_format('out', Encoder.simple_string_encoder())"
    ),
    "kafka": (
        "from flowyarn.common import SimpleStringSchema\n"
        "from flowyarn.datastream.connectors.kafka import KafkaSource\n"
        "bills = env.from_collection(['a'])\n"
        "builder = KafkaSource.builder().set_bootstrap_servers('broker:9092')\n"
        "builder.set_topics('orders')\n"
        "builder.set_value_only_deserializer(SimpleStringSchema())"
    ),
    "monitoring": "from flowyarn.datastream import MapFunction",
    "redis": "readings = env.from_collection([{'sensor': 'a', 'temperature': 1}])",
    "search": (
        "import json\n"
        "from flowyarn.datastream.connectors.elasticsearch import Elasticsearch7SinkBuilder\n"
        "readings, password = env.from_collection([{'id': 1}]), '...'\n"
        "builder = Elasticsearch7SinkBuilder()"
    ),
}
#: Guides whose jobs are executed.
RUN = ("coming-from-pyflink", "datastream-api", "event-time", "notebooks", "sql", "state", "timers")


def programs(page: Path) -> str:
    """Return all Python code blocks of a page, preserving their line numbers."""
    lines, is_code = [], False
    for line in page.read_text().splitlines():
        if line.startswith("```"):
            is_code = line == "```python"
            line = ""
        lines.append(line if is_code else "")
    return "\n".join(lines)


def run(page: Path, given: str = "") -> None:
    names = {"__name__": "__main__"}
    exec(given, names)
    exec(compile(programs(page), str(page), "exec"), names)


@pytest.mark.parametrize("name", RUN)
def test_guide_examples_run(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    run(HOME / "docs" / "guides" / f"{name}.md")


@pytest.mark.usefixtures("context")
@pytest.mark.parametrize("name", GIVEN)
def test_guide_examples_that_need_an_external_server_can_build_their_jobs_without_it(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "http_ca.crt").touch()
    (tmp_path / "order.avsc").write_text('{"type": "record", "name": "order", "fields": []}')
    environment = (
        "from flowyarn.datastream import StreamExecutionEnvironment\n"
        "env = StreamExecutionEnvironment.get_execution_environment()\n"
    )
    run(HOME / "docs" / "guides" / f"{name}.md", environment + GIVEN[name])


def test_readme_examples_run(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(HOME)
    run(HOME / "README.md")
    assert "('License', 1)" in capfd.readouterr().out


def test_call_stack_in_the_onboarding_guide_matches_the_actual_call_stack(
    capfd: pytest.CaptureFixture[str],
) -> None:
    page = HOME / "docs" / "internals" / "first-day.md"
    walk = page.read_text().partition("the stack has:")[2].partition("\n\n`key_by`")[0]
    run(page)
    printed = capfd.readouterr().err
    stack = re.findall(r'File ".*/flowyarn_engine/(.*)", line \d+, in (\w+)', printed)
    named = re.findall(r"`([\w/]+\.py):(\w+)`", walk)
    assert len(named) == 6
    assert [call for call in stack if call in named] == named


def test_functions_mentioned_in_the_onboarding_guide_exist() -> None:
    text = (HOME / "docs" / "internals" / "first-day.md").read_text()
    missing = []
    for path, name in re.findall(r"`([\w/]+\.py)(?::(\w+))?`", text):
        directories = [HOME / "engine" / "flowyarn_engine", HOME / "flowyarn"]
        files = [directory / path for directory in directories if (directory / path).exists()]
        if len(files) != 1 or not re.search(rf"(def|class) {name}\b", files[0].read_text()):
            missing.append((path, name))
    assert missing == []


def test_site_navigation_lists_every_page() -> None:
    settings = yaml.safe_load((HOME / "scripts" / "docs.d" / "mkdocs.yml").read_text())
    named = set(re.findall(r"[\w/.-]+\.md", str(settings["nav"])))
    pages = {str(path.relative_to(HOME / "docs")) for path in (HOME / "docs").rglob("*.md")}
    assert pages - named == set()
    assert {name for name in named if (HOME / "docs" / name).parent.exists()} - pages == {
        "index.md"
    }


def test_relative_links_in_docs_resolve() -> None:
    missing = [
        (str(page.relative_to(HOME)), link)
        for page in (HOME / "docs").rglob("*.md")
        for link in re.findall(r"\]\((?!\w+:|#)([^)#\s]+)", page.read_text())
        if not (page.parent / link).exists()
    ]
    assert missing == []


def test_every_guide_with_python_code_is_tested() -> None:
    tested = {
        *RUN,
        *GIVEN,
        "savepoints",
        "slow-jobs",
        "testing",
        "writing-a-connector",
        "debugging",
        "rehearsing",
        "hive",
        "lake-tables",
    }
    pages = (HOME / "docs" / "guides").glob("*.md")
    assert {
        page.stem for page in pages if re.search("^```python", page.read_text(), re.M)
    } == tested
