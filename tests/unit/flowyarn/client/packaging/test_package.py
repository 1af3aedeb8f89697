import hashlib
import io
import sys
import zipfile
from pathlib import Path

import pytest

from flowyarn.client.packaging import package as packaging
from flowyarn.client.packaging.package import (
    Package,
    package_cached_files,
    package_pipeline,
    zip_directory,
)
from flowyarn.datastream.executor import CachedFile, Pipeline
from flowyarn.errors import ProgramError


@pytest.fixture(autouse=True)
def no_modules(monkeypatch):
    """Disable module discovery, which would package the test modules under pytest."""
    monkeypatch.setattr(packaging, "program_modules", lambda known: ({}, []))
    monkeypatch.setattr(packaging, "import_roots", list)


def package(embedded=False, **said):
    said.setdefault("configuration", {})
    return package_pipeline(Pipeline(name="job", sinks=[], **said), embedded=embedded)


def names_in(data):
    return zipfile.ZipFile(io.BytesIO(data)).namelist()


@pytest.fixture
def directory(tmp_path):
    root = tmp_path / "mine"
    (root / "sub" / "__pycache__").mkdir(parents=True)
    (root / "one.py").write_text("1")
    (root / "sub" / "two.py").write_text("2")
    (root / "sub" / "__pycache__" / "two.pyc").write_text("x")
    (root / ".hidden").write_text("x")
    return root


def test_python_files_are_shipped_unchanged(tmp_path):
    file = tmp_path / "lib.py"
    file.write_text("x = 1")
    found = package(python_files=(str(file), f"file://{file}"))
    digest, name = found.environment.python_files[0].split(":")
    assert (name, found.blobs[digest]) == ("lib.py", b"x = 1")
    assert len(found.environment.python_files) == 2 and len(found.blobs) == 1


def test_zip_includes_the_directory_name_only_if_the_directory_is_a_python_package(directory):
    found = package(python_files=(str(directory),))
    digest, name = found.environment.python_files[0].split(":")
    assert name == "mine.zip"
    assert names_in(found.blobs[digest]) == ["one.py", "sub/two.py"]
    (directory / "__init__.py").touch()
    found = package(python_files=(str(directory),))
    digest, _ = found.environment.python_files[0].split(":")
    assert names_in(found.blobs[digest]) == [
        "mine/__init__.py",
        "mine/one.py",
        "mine/sub/two.py",
    ]


def test_directory_zip_depends_only_on_contents(directory):
    before = zip_directory(directory)
    (directory / "one.py").touch()
    assert zip_directory(directory) == before
    (directory / "one.py").write_text("other")
    assert zip_directory(directory) != before


class Store:
    """An in-memory `FileStore`."""

    def __init__(self):
        self.files = {}

    def keep(self, sha256, suffix, path, description):
        self.files[f"{sha256}{suffix}"] = path.read_bytes()
        return self.url(sha256, suffix)

    def has(self, sha256, suffix):
        return f"{sha256}{suffix}" in self.files

    def url(self, sha256, suffix):
        return f"hdfs:///envs/{sha256}{suffix}"


def test_archives_and_requirements_are_shipped_through_shared_storage_if_available(
    tmp_path, monkeypatch
):
    file = tmp_path / "data.tar.gz"
    file.write_bytes(b"x")
    elsewhere = tmp_path / "elsewhere.zip"
    elsewhere.write_bytes(b"y")
    installed = tmp_path / "installed"
    installed.mkdir()
    monkeypatch.setattr(packaging, "install_requirements", lambda *_: installed)
    url = f"local://{elsewhere}"  # Not uploaded, because the nodes can read this path.
    store = Store()
    pipeline = Pipeline(
        name="job",
        sinks=[],
        configuration={"python.archives": f"{file}#here,{url}"},
        python_requirements=("requirements.txt", None),
    )
    found = package_pipeline(pipeline, embedded=False, store=store)
    environment = found.environment
    assert found.blobs == {}
    first, second = (one.split(":") for one in environment.archives)
    assert first[1:] == ["data.tar.gz", "here"]
    assert second[1:] == ["elsewhere.zip", "elsewhere.zip"]
    assert environment.stored[first[0]] == f"hdfs:///envs/{first[0]}.tar.gz"
    assert environment.stored[second[0]] == url
    assert second[0] == hashlib.sha256(b"y").hexdigest()
    assert store.files[f"{first[0]}.tar.gz"] == b"x"
    assert environment.requirements == ""
    assert environment.stored[environment.digest] == f"hdfs:///envs/{environment.digest}.tar.gz"
    assert environment.python_version == f"{sys.version_info[0]}.{sys.version_info[1]}"


def test_dependencies_already_on_hdfs_are_referenced_by_url_instead_of_uploaded():
    """In application mode, `main()` receives these URLs and must not read or install them."""
    archive, packages = (f"hdfs://nobody/envs/{digit * 64}.tar.gz" for digit in "12")
    pipeline = Pipeline(
        name="job",
        sinks=[],
        configuration={},
        python_archives=((archive, "data"),),
        python_requirements=(packages, None),
    )
    found = package_pipeline(pipeline, embedded=False)
    assert found.blobs == {}
    assert found.environment.digest == "2" * 64
    assert found.environment.stored == {"1" * 64: archive, "2" * 64: packages}


def test_archive_target_directory_defaults_to_file_name(tmp_path):
    file = tmp_path / "data.tar.gz"
    file.write_bytes(b"x")
    found = package(python_archives=((str(file), "here"), (str(file), None)))
    first, second = (one.split(":")[1:] for one in found.environment.archives)
    assert (first, second) == (["data.tar.gz", "here"], ["data.tar.gz", "data.tar.gz"])


def test_requirements_file_is_shipped_with_its_directory_of_cached_packages(tmp_path, directory):
    file = tmp_path / "requirements.txt"
    file.write_text("x==1")
    found = package(python_requirements=(str(file), str(directory)))
    digest, name, packages = found.environment.requirements.split(":")
    assert (name, found.blobs[digest]) == ("requirements.txt", b"x==1\n")
    assert names_in(found.blobs[packages]) == ["one.py", "sub/two.py"]


@pytest.mark.parametrize(
    ("said", "reason"),
    [
        ({"python_files": ("/no/lib.py",)}, "the Python file does not exist: /no/lib.py"),
        ({"python_files": ("{tmp}/x.txt",)}, "cannot import from"),
        ({"python_archives": (("/no/a.zip", None),)}, "the archive does not exist"),
        ({"python_archives": (("{tmp}/x.txt", None),)}, "unsupported archive format"),
        (
            {"python_archives": (("{tmp}/directory.zip", None),)},
            "expected an archive, got a directory",
        ),
        ({"python_requirements": ("/no/r.txt", None)}, "the requirements file does not exist"),
        ({"python_files": ("nothing://x/y.py",)}, "cannot be read"),
    ],
)
def test_invalid_dependencies_are_rejected_with_reason(tmp_path, said, reason):
    (tmp_path / "x.txt").touch()
    (tmp_path / "directory.zip").mkdir()
    said = eval(repr(said).replace("{tmp}", str(tmp_path)))
    with pytest.raises(ProgramError, match=reason):
        package(**said)


def test_job_inherits_the_client_sys_path_only_in_embedded_execution():
    found = package(embedded=True).environment
    here = dict.fromkeys(str(Path(one).absolute()) for one in sys.path)
    assert list(found.local_paths) == list(here)
    assert found.working_directory == str(Path.cwd())
    remote = package(embedded=False).environment
    assert not remote.local_paths
    assert remote.working_directory == str(Path.cwd())


def test_packaging_tolerates_deleted_working_directory(tmp_path, monkeypatch):
    gone = tmp_path / "gone"
    gone.mkdir()
    monkeypatch.chdir(gone)
    monkeypatch.setattr(sys, "path", ["beside", *sys.path])
    gone.rmdir()
    found = package(embedded=True).environment
    assert found.local_paths and not [one for one in found.local_paths if "beside" in one]


def test_python_executable_option_sets_task_interpreter():
    found = package(configuration={"python.executable": "/opt/python"})
    assert found.environment.python_executable == "/opt/python"


def test_dependencies_from_configuration_are_shipped(tmp_path):
    for name in ("lib.py", "data.zip", "requirements.txt"):
        (tmp_path / name).write_text(name)
    found = package(
        configuration={
            "python.files": f"{tmp_path}/lib.py",
            "python.archives": f"{tmp_path}/data.zip#here",
            "python.requirements": f"{tmp_path}/requirements.txt",
            "python.pythonpath": "/a:/b",
        }
    ).environment
    assert found.python_files[0].endswith(":lib.py")
    assert found.archives[0].endswith(":data.zip:here")
    assert found.requirements.endswith(":requirements.txt")
    assert list(found.local_paths) == ["/a", "/b"]


def test_distributed_cache_files_are_shipped_only_if_tasks_cannot_read_them_directly(tmp_path):
    file = tmp_path / "model.bin"
    file.write_bytes(b"model")
    files = {"model": CachedFile(str(file), executable=True), "far": CachedFile("hdfs:///x")}
    packed = Package()
    model, far = package_cached_files(files, packed, embedded=False)
    assert (model.name, model.executable, packed.blobs[model.blob]) == ("model", True, b"model")
    assert (far.path, far.blob) == ("hdfs:///x", "")
    here, _ = package_cached_files(files, packed, embedded=True)
    assert (here.path, here.blob) == (str(file), "")
    with pytest.raises(ProgramError, match='"gone" does not exist'):
        package_cached_files({"gone": CachedFile("/no/file")}, packed, embedded=False)


def test_user_modules_are_shipped_to_a_cluster_but_not_in_embedded_execution(tmp_path, monkeypatch):
    (tmp_path / "beside.py").touch()
    modules = {"beside.py": tmp_path / "beside.py"}
    monkeypatch.setattr(packaging, "program_modules", lambda known: (modules, []))
    monkeypatch.setattr(packaging, "import_roots", lambda: [tmp_path])
    found = package()
    digest, name = found.environment.python_files[0].split(":")
    assert (name, names_in(found.blobs[digest])) == ("program.zip", ["beside.py"])
    here = package(embedded=True).environment
    assert not here.python_files and here.local_paths[-1] == str(tmp_path)
