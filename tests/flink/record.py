"""Recording of Flink's answers for the corpus. Needs Java and Maven. See README.md."""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import tempfile
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from requirements import java_command

from tests.flink.cases import DIRECTORY, answers_path, areas, read_answers, read_cases
from tests.flink.inventory import ARTIFACTS, record_inventory
from tests.flink.syntax import VERDICTS, read_examples

#: The argument of `@flink` -> the release that answers.
RELEASES: Final = {"1": "1.20.3", "2": "2.3.0"}

_ARTIFACTS: Final = (
    "flink-clients",
    "flink-connector-base",
    "flink-connector-files",
    "flink-table-api-java-bridge",
    "flink-table-planner_2.12",
    "flink-table-runtime",
)
#: The connectors, formats and drivers that the conformance tests add to Flink 1.20.
CONNECTOR_ARTIFACTS: Final = (
    "com.mysql:mysql-connector-j:8.4.0",
    "org.apache.flink:flink-avro:1.20.3",
    "org.apache.flink:flink-connector-datagen:1.20.3",
    "org.apache.flink:flink-connector-jdbc:3.3.0-1.20",
    "org.apache.flink:flink-connector-kafka:3.4.0-1.20",
    "org.apache.flink:flink-csv:1.20.3",
    "org.apache.flink:flink-json:1.20.3",
    "org.postgresql:postgresql:42.7.3",
)
_JAVA_OPTIONS: Final = (
    "-Xmx1500m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Dfile.encoding=UTF-8",
    "-Duser.language=en",
    "-Duser.country=US",
    "-Duser.timezone=UTC",
    "--add-opens=java.base/java.lang=ALL-UNNAMED",
    "--add-opens=java.base/java.util=ALL-UNNAMED",
)


def jar_directory(release: str, extras: Sequence[str] = ()) -> Path:
    """Return the directory with the jars of a Flink release, downloading them on first use.

    Args:
        release: The version of Flink.
        extras: The Maven coordinates of additional artifacts.
    """
    user_cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    cache = (Path("/var/cache") if os.getuid() == 0 else user_cache) / "flowyarn"
    suffix = f"-{zlib.crc32(' '.join(extras).encode()):08x}" if extras else ""
    directory = cache / f"flink-sql-{release}{suffix}"
    if directory.exists():
        return directory
    coordinates = [f"org.apache.flink:{artifact}:{release}" for artifact in _ARTIFACTS]
    coordinates += [*extras, "org.slf4j:slf4j-nop:1.7.36"]
    dependencies = "".join(
        f"<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId>"
        f"<version>{version}</version></dependency>"
        for group, artifact, version in (coordinate.split(":") for coordinate in coordinates)
    )
    cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=cache) as download:
        Path(download, "pom.xml").write_text(
            "<project><modelVersion>4.0.0</modelVersion><groupId>flowyarn</groupId>"
            "<artifactId>recorder</artifactId><version>1</version>"
            f"<dependencies>{dependencies}</dependencies></project>"
        )
        goal = ["dependency:copy-dependencies", f"-DoutputDirectory={download}/lib"]
        subprocess.run(["mvn", "-q", "-B", *goal], cwd=download, check=True)
        if not directory.exists():
            Path(download, "lib").rename(directory)
    return directory


def recorder_command(release: str, extras: Sequence[str] = ()) -> list[str]:
    """Return the command that runs Recorder.java. See `jar_directory` for the arguments."""
    class_path = f"{jar_directory(release, extras)}/*"
    return [java_command(), *_JAVA_OPTIONS, "-cp", class_path, str(DIRECTORY / "Recorder.java")]


def ask_flink(release: str, requests: Sequence[object]) -> Iterator[dict[str, Any]]:
    """Yield the answer to each request from one JVM."""
    command = recorder_command(release)
    lines = "".join(f"{json.dumps(request)}\n" for request in requests)
    process = subprocess.run(command, input=lines, capture_output=True, text=True, check=False)
    if process.returncode:
        raise SystemExit(process.stderr)
    yield from map(json.loads, process.stdout.splitlines())


def record(area: str, all_cases: bool) -> None:
    """Update the answers of an area. Without `all_cases`, only new cases are sent to Flink."""
    cases = {case.key: case for case in read_cases(area)}
    answers = {} if all_cases else read_answers(area)
    missing = [case for key, case in cases.items() if key not in answers]
    for version in sorted({case.flink for case in missing}):
        batch = [case for case in missing if case.flink == version]
        requests = [case.request for case in batch]
        for case, answer in zip(batch, ask_flink(RELEASES[version], requests), strict=True):
            if "error" in answer:
                message = " ".join(answer.pop("message").split())
                print(f"Flink rejects {case.sql}\n    {answer['error']}: {message[:160]}")
            elif case.is_query:
                answer["values"].sort(key=json.dumps)
            answers[case.key] = answer
    lines = [
        json.dumps([*key, answers[key]], separators=(",", ":"), sort_keys=True) for key in cases
    ]
    answers_path(area).write_text("".join(f"{line}\n" for line in lines), encoding="ascii")
    print(f"{area}: {len(cases)} cases, {len(missing)} recorded")


def record_syntax() -> None:
    """Record whether the parser of Flink 2 accepts each example of syntax.txt."""
    examples, verdicts = read_examples(), {}
    answers = ask_flink(RELEASES["2"], [{"parse": example.sql} for example in examples])
    for example, answer in zip(examples, answers, strict=True):
        verdicts[example.digest] = "error" not in answer
        if verdicts[example.digest] != example.is_valid:
            verdict = answer.get("message", "valid").partition("\n")[0]
            print(f"Flink disagrees about {example.sql}\n    {verdict}")
    VERDICTS.write_text(f"{json.dumps(verdicts, indent=0)}\n", encoding="ascii")
    print(f"syntax: {len(examples)} examples")


def main() -> None:
    """Record the areas that the command line names."""
    parser = argparse.ArgumentParser(prog="scripts/record-flink", description=__doc__)
    parser.add_argument("areas", nargs="*", metavar="AREA", help="Corpus files (default: all).")
    parser.add_argument("--again", action="store_true", help="Also record unchanged cases.")
    parser.add_argument(
        "--options", action="store_true", help="Record the options of the connectors instead."
    )
    parser.add_argument("--syntax", action="store_true", help="Parse syntax.txt instead.")
    options = parser.parse_args()
    if options.syntax:
        record_syntax()
        return
    if options.options:
        record_inventory(jar_directory(RELEASES["1"], (*CONNECTOR_ARTIFACTS, *ARTIFACTS)))
        return
    for area in options.areas or areas():
        record(area, options.again)


if __name__ == "__main__":
    main()
