"""Publishing and using an environment, with small archives on a local file system."""

from __future__ import annotations

import hashlib
import json
import os
import platform
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from importlib import metadata
from pathlib import Path
from typing import Any

import fsspec
import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.deployment.archive_store import SUFFIX, ArchiveStore, Report
from flowyarn.deployment.yarn.cluster_descriptor import Payload, YarnClusterDescriptor
from flowyarn.deployment.yarn.environment import ShippedEnvironment, published
from flowyarn.deployment.yarn.environment.installation import Installation
from flowyarn.deployment.yarn.environment.published import PublishedEnvironment
from flowyarn.deployment.yarn.environment.shipping import environment_from
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.rest_submission import RestSubmitter
from flowyarn.deployment.yarn.skein_client import ApplicationRequest
from flowyarn.errors import ConfigurationError, ProgramError, UsageError
from flowyarn.hadoop.archive_leases import remove_unused

KEY = "yarn.provided.lib.dirs"


class Team:
    """A publisher and a client that share the file system in `root`."""

    def __init__(self, root: Path, hadoop: HadoopConfiguration) -> None:
        self.root = root
        self.directory = root / "apps/env"
        self.hadoop = replace(hadoop, values={**hadoop.values, "fs.defaultFS": f"local://{root}"})
        self.warnings: list[str] = []
        self.sources = b"sources"
        self.installation = Installation(Path(sys.executable), "lib")

    def install(self, name: str, text: str = "", mode: int = 0o644) -> Path:
        """Add a file of an editable package."""
        path = self.root / "project" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(mode)
        self.installation.sources[name] = str(path)
        return path

    def upload(self, store: ArchiveStore, report: Report) -> ShippedEnvironment:
        """Replace the packing of the real environment, which takes minutes."""
        files = {}
        for name, content in (("env", b"environment"), ("sources", self.sources)):
            (self.root / name).write_bytes(content)
            sha256 = hashlib.sha256(content).hexdigest()
            files[name] = store.keep(sha256, SUFFIX, self.root / name, name)
        return environment_from(files)

    def publish(self, location: str = "/apps/env") -> bool:
        _, is_new = published.publish_environment(
            location, self.hadoop, lambda _: None, self.warnings.append
        )
        return is_new

    def find(
        self, locations: str = "/apps/env", *, uses_jvm: bool = False, **values: str
    ) -> PublishedEnvironment | None:
        configuration = Configuration({KEY: locations, **values})
        return published.find_published(
            configuration, self.hadoop, self.warnings.append, uses_jvm=uses_jvm
        )

    def use(self, locations: str = "/apps/env", **arguments: Any) -> PublishedEnvironment:
        environment = self.find(locations, **arguments)
        assert environment is not None, self.warnings
        return environment

    def current_sources(self) -> bytes:
        return Path(self.use().environment.files["sources"].removeprefix("local://")).read_bytes()

    def edit(self, **changes: Any) -> None:
        """Change fields of the first manifest. A dictionary updates the field's entries."""
        path = self.directory / "flowyarn-environment-1.json"
        fields = json.loads(path.read_text())
        for name, value in changes.items():
            fields[name] = fields[name] | value if isinstance(value, dict) else value
        path.write_text(json.dumps(fields))

    def files(self) -> dict[str, tuple[int, int]]:
        statuses = {path.name: path.stat() for path in self.directory.iterdir()}
        return {name: (status.st_ino, status.st_mtime_ns) for name, status in statuses.items()}


@pytest.fixture
def team(hadoop: HadoopConfiguration, monkeypatch: pytest.MonkeyPatch) -> Iterator[Team]:
    # Other users cannot traverse pytest's temporary directory.
    with tempfile.TemporaryDirectory(dir="/tmp") as root:
        os.chmod(root, 0o755)
        team = Team(Path(root), hadoop)
        monkeypatch.setattr(published, "upload_environment", team.upload)
        monkeypatch.setattr(published, "find_installation", lambda _: team.installation)
        yield team


def test_published_files_are_world_readable_with_any_umask(team: Team) -> None:
    previous = os.umask(0o077)
    try:
        assert team.publish()
    finally:
        os.umask(previous)
    assert {path.stat().st_mode & 0o777 for path in team.directory.iterdir()} == {0o644}
    environment = team.use()
    assert environment.is_public
    assert len(environment.urls) == 3 and team.warnings == []


@pytest.mark.parametrize("path", ["apps", "apps/env"])
def test_existing_private_directory_stays_private_and_prevents_public_visibility(
    team: Team, path: str
) -> None:
    (team.root / path).mkdir(mode=0o750, parents=True)
    team.publish()
    [warning] = team.warnings
    assert f"permissions of local://{team.root / path} exclude other users" in warning
    assert (team.root / path).stat().st_mode & 0o777 == 0o750
    assert not team.use().is_public


def test_private_archive_prevents_public_visibility(team: Team) -> None:
    team.publish()
    next(team.directory.glob("*.tar.gz")).chmod(0o640)
    assert not team.use().is_public


@pytest.mark.parametrize(
    ("name", "text", "mode"),
    [
        ("jobs/passwords.yaml", "", 0o600),
        ("passwords.py", "", 0o600),
        ("jobs/conf/etl.keytab", "", 0o644),
        ("a-1.dist-info/direct_url.json", '{"url": "https://me:hunter2@host/a.whl"}', 0o644),
    ],
)
def test_private_file_is_not_published(team: Team, name: str, text: str, mode: int) -> None:
    team.install("jobs/__init__.py")
    team.install("setup.py")
    path = team.install(name, text, mode)
    with pytest.raises(ProgramError, match="contains private files") as raised:
        team.publish()
    assert str(path) in str(raised.value.detail) and "hunter2" not in str(raised.value)
    assert not team.directory.exists()


def test_file_in_a_private_directory_is_not_published(team: Team) -> None:
    team.install("jobs/__init__.py")
    team.install("jobs/keys/prod/key.json").parent.parent.chmod(0o700)
    with pytest.raises(ProgramError, match="key.json is readable only by its owner"):
        team.publish()


def test_package_that_is_private_because_of_the_umask_is_published(team: Team) -> None:
    team.install("jobs/__init__.py", mode=0o600).parent.chmod(0o700)
    team.install("jobs/sql/a.sql", mode=0o600).parent.chmod(0o700)
    for number, url in enumerate(("ssh://git@host:22/a", "https://${USER}:${TOKEN}@host/a")):
        team.install(f"a-{number}.dist-info/direct_url.json", json.dumps({"url": url}))
    assert team.publish()


def test_world_writable_directory_causes_a_warning(team: Team) -> None:
    team.publish()
    team.directory.chmod(0o1777)
    team.use()
    assert "every user can write to" in team.warnings[0]


@pytest.mark.parametrize(("mode", "count"), [(0o777, 1), (0o1777, 0)])
def test_world_writable_ancestor_without_the_sticky_bit_causes_a_warning(
    team: Team, mode: int, count: int
) -> None:
    team.publish()
    team.directory.parent.chmod(mode)
    team.use()
    assert "".join(team.warnings).count(f"write to local://{team.directory.parent},") == count


def test_publishing_again_only_adds_files(team: Team) -> None:
    team.publish()
    (team.directory / "flink-dist-1.20.0.jar").touch()
    before = team.files()
    assert not team.publish() and team.files() == before
    for number in range(2, 11):
        team.sources = b"sources %d" % number
        assert team.publish()
    assert team.files().items() > before.items()
    assert team.current_sources() == b"sources 10"
    (team.directory / "flowyarn-environment-10.json").unlink()
    assert team.current_sources() == b"sources 9"


def test_interrupted_publication_leaves_the_previous_environment_in_use(
    team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    team.publish()
    team.sources = b"new sources"
    copy = ArchiveStore._copy

    def interrupt_manifest(store: ArchiveStore, path: Path, target: str, description: str) -> None:
        copy(store, path, target, description)
        if description == "the manifest":
            assert team.current_sources() == b"sources"
            raise KeyboardInterrupt

    monkeypatch.setattr(ArchiveStore, "_copy", interrupt_manifest)
    with pytest.raises(KeyboardInterrupt):
        team.publish()
    assert team.current_sources() == b"sources" and not list(team.directory.glob(".*"))


def test_concurrent_publications_get_separate_manifests(
    team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy = ArchiveStore._copy

    def let_other_finish(store: ArchiveStore, path: Path, target: str, description: str) -> None:
        copy(store, path, target, description)
        if description == "the manifest" and team.sources == b"sources":
            team.sources = b"other sources"
            team.publish()

    monkeypatch.setattr(ArchiveStore, "_copy", let_other_finish)
    team.publish()
    assert len({path.read_text() for path in team.directory.glob("*.json")}) == 2
    assert team.current_sources() == b"sources"


def test_cleanup_of_unused_archives_does_not_match_published_files(team: Team) -> None:
    team.publish()
    before = team.files()
    remove_unused(fsspec.filesystem("file"), str(team.directory), before_ms=2**62)
    assert team.files() == before


@pytest.mark.parametrize(
    "location", ["", "/", "file:///tmp/a", "s3a://bucket/a", "/a;b", "/file/a"]
)
def test_publishing_rejects_unusable_locations(team: Team, location: str) -> None:
    (team.root / "file").touch()
    with pytest.raises(UsageError, match="cannot publish to"):
        team.publish(location)


@pytest.mark.parametrize("location", ["/apps/env/", "local:///apps//env", "../../apps/env"])
def test_locations_are_resolved_like_hadoop_paths(team: Team, location: str) -> None:
    team.publish()
    assert team.use(location) == team.use()


def test_directories_without_an_environment_are_skipped(team: Team) -> None:
    (team.root / "flink").mkdir()
    (team.root / "flink/flink-dist.jar").touch()
    others = "/flink;/missing;/flink/flink-dist.jar;oss://bucket/lib;file:///opt/flink/lib"
    assert team.find("") is None and team.warnings == []
    assert team.find(others) is None
    assert f"{KEY} is ignored" in team.warnings.pop()
    team.publish()
    assert team.use(f"{others};/apps/env") and team.warnings == []


@pytest.mark.parametrize("name", ["flowyarn", "Python", "cloudpickle"])
def test_client_with_another_version_is_rejected(team: Team, name: str) -> None:
    team.publish()
    team.edit(versions={name: "0.0.7"})
    with pytest.raises(ConfigurationError, match="other versions than this client") as raised:
        team.find()
    version = "{}.{}".format(*sys.version_info) if name == "Python" else metadata.version(name)
    assert (
        raised.value.detail
        == f"local://{team.directory} has {name} 0.0.7 (this client has {version})"
    )
    team.publish("/apps/new")
    assert all("/apps/new/" in url for url in team.use("/apps/env;/apps/new").urls)


def test_manifest_of_a_later_format_is_rejected_by_its_header(team: Team) -> None:
    team.publish()
    team.edit(format=2, archives=["another structure"])
    with pytest.raises(ConfigurationError) as raised:
        team.find()
    assert "manifest format 2 (this client reads 1)" in str(raised.value.detail)


def test_other_packages_and_builds_cause_warnings(team: Team) -> None:
    team.publish()
    path = team.directory / "flowyarn-environment-1.json"
    path.write_text(path.read_text().replace('"pyyaml"', '"only-published"'))
    team.edit(packages={"numpy": "1.0\x1b[2J"}, code_sha256="0")
    team.use()
    build, missing, changed = team.warnings
    assert "a different build of flowyarn" in build
    assert "lacks packages that this client has: pyyaml. " in missing
    assert changed.endswith(rf"numpy 1.0\x1b[2J (this client has {metadata.version('numpy')})")


def test_published_skein_jar_is_not_used_if_the_client_has_another(team: Team) -> None:
    team.publish()
    team.edit(skein={"name": f"flowyarn-{'0' * 64}.jar"})
    assert team.use().skein_url is None


@pytest.mark.parametrize(
    "changes",
    [
        {"skein": {"name": f"flowyarn-{'0' * 64}.jar\n"}},
        {"archives": {"env": {"name": "../$(touch x).tar.gz", "size": 1}}},
        {"archives": {"$(touch x)": {"name": f"flowyarn-{'0' * 64}.tar.gz", "size": 1}}},
        {"skein": None},
        {"versions": []},
    ],
)
def test_invalid_manifest_is_rejected_until_published_again(
    team: Team, changes: dict[str, Any]
) -> None:
    team.publish()
    team.edit(**changes)
    with pytest.raises(ConfigurationError, match=r"environment-1\.json is not a valid manifest"):
        team.find()
    assert team.publish() and team.use()


def test_damaged_or_missing_archive_is_reported(team: Team) -> None:
    team.publish()
    archive = next(team.directory.glob("*.tar.gz"))
    archive.write_bytes(b"cut")
    for command in (team.find, team.publish):
        with pytest.raises(ConfigurationError, match=f"{archive} has 3 bytes instead of"):
            command()
    archive.unlink()
    with pytest.raises(ConfigurationError, match=f"{archive} is missing"):
        team.find()
    team.publish()
    assert team.use()


def test_other_file_system_needs_a_token_unless_public_or_copied(
    team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    team.publish()
    monkeypatch.setattr(published, "_qualify", lambda *_: f"local://{team.directory}")
    values = {"fs.defaultFS": "hdfs://default", "hadoop.security.authentication": "kerberos"}
    team.hadoop = replace(team.hadoop, values=values)
    assert team.use().is_public and team.warnings == []
    assert not team.use(uses_jvm=True).is_public
    assert "is copied for each application" in team.warnings[0]
    team.directory.chmod(0o750)
    with pytest.raises(ConfigurationError, match="need a delegation token"):
        team.find()
    assert team.use(**{"security.kerberos.access.hadoopFileSystems": "local:///"})


def test_macos_client_submits_published_files_without_uploads_or_leases(
    team: Team, yarn: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    import skein  # noqa: F401  (its dependencies inspect the platform when they are imported)

    team.publish()
    urls, before = team.use().urls, team.files()
    queue = {"type": "capacityScheduler", "queueName": "default", "capacity": 100}
    node = {"nodeHostName": "h", "state": "RUNNING", "usedMemoryMB": 0, "availMemoryMB": 8192}
    yarn.answers["/scheduler"] = {"scheduler": {"schedulerInfo": queue}}
    yarn.answers["/metrics"] = {"clusterMetrics": {"totalMB": 8192, "availableMB": 8192}}
    yarn.answers["/nodes"] = {"nodes": {"node": [node]}}
    yarn.answers["/userinfo"] = {"requestedUser": "me"}

    def check(submitter: RestSubmitter, request: ApplicationRequest) -> str:
        assert request.public_urls == urls < set(request.files.values())
        # The JobManager renews the leases of these archives.
        assert json.loads(Path(request.files["application.json"]).read_text())["archives"] == []
        raise KeyboardInterrupt

    monkeypatch.setattr(HadoopConfiguration, "load", lambda **_: team.hadoop)
    monkeypatch.setattr(RestSubmitter, "submit", check)
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(platform, "machine", lambda: "arm64")
    with YarnClusterDescriptor({KEY: "/apps/env"}) as descriptor, pytest.raises(KeyboardInterrupt):
        descriptor.deploy(Payload(mode="session"))
    staging = team.root / "user/me/.flowyarn"
    assert staging.stat().st_mode & 0o777 == 0o700 and not list((staging / "envs").iterdir())
    assert team.files() == before
