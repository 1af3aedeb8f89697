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
    monkeypatch.setattr(packaging, "program_modules", lambda already_shipped: ({}, []))
    monkeypatch.setattr(packaging, "import_roots", list)


def package(embedded=False, **options):
    options.setdefault("configuration", {})
    return package_pipeline(Pipeline(name="job", sinks=[], **options), embedded=embedded)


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
    packaged = package(python_files=(str(file), f"file://{file}"))
    digest, name = packaged.environment.python_files[0].split(":")
    assert (name, packaged.blobs[digest]) == ("lib.py", b"x = 1")
    assert len(packaged.environment.python_files) == 2 and len(packaged.blobs) == 1


def test_zip_includes_the_directory_name_only_if_the_directory_is_a_python_package(directory):
    packaged = package(python_files=(str(directory),))
    digest, name = packaged.environment.python_files[0].split(":")
    assert name == "mine.zip"
    assert names_in(packaged.blobs[digest]) == ["one.py", "sub/two.py"]
    (directory / "__init__.py").touch()
    packaged = package(python_files=(str(directory),))
    digest, _ = packaged.environment.python_files[0].split(":")
    assert names_in(packaged.blobs[digest]) == [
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
    packaged = package_pipeline(pipeline, embedded=False, store=store)
    environment = packaged.environment
    assert packaged.blobs == {}
    first, second = (archive.split(":") for archive in environment.archives)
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
    packaged = package_pipeline(pipeline, embedded=False)
    assert packaged.blobs == {}
    assert packaged.environment.digest == "2" * 64
    assert packaged.environment.stored == {"1" * 64: archive, "2" * 64: packages}


def test_archive_target_directory_defaults_to_file_name(tmp_path):
    file = tmp_path / "data.tar.gz"
    file.write_bytes(b"x")
    packaged = package(python_archives=((str(file), "here"), (str(file), None)))
    first, second = (archive.split(":")[1:] for archive in packaged.environment.archives)
    assert (first, second) == (["data.tar.gz", "here"], ["data.tar.gz", "data.tar.gz"])


def test_requirements_file_is_shipped_with_its_directory_of_cached_packages(tmp_path, directory):
    file = tmp_path / "requirements.txt"
    file.write_text("x==1")
    packaged = package(python_requirements=(str(file), str(directory)))
    digest, name, packages = packaged.environment.requirements.split(":")
    assert (name, packaged.blobs[digest]) == ("requirements.txt", b"x==1\n")
    assert names_in(packaged.blobs[packages]) == ["one.py", "sub/two.py"]


@pytest.mark.parametrize(
    ("options", "reason"),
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
def test_invalid_dependencies_are_rejected_with_reason(tmp_path, options, reason):
    (tmp_path / "x.txt").touch()
    (tmp_path / "directory.zip").mkdir()
    options = eval(repr(options).replace("{tmp}", str(tmp_path)))
    with pytest.raises(ProgramError, match=reason):
        package(**options)


def test_job_inherits_the_client_sys_path_only_in_embedded_execution():
    environment = package(embedded=True).environment
    here = dict.fromkeys(str(Path(path).absolute()) for path in sys.path)
    assert list(environment.local_paths) == list(here)
    assert environment.working_directory == str(Path.cwd())
    remote = package(embedded=False).environment
    assert not remote.local_paths
    assert remote.working_directory == str(Path.cwd())


def test_packaging_tolerates_deleted_working_directory(tmp_path, monkeypatch):
    deleted = tmp_path / "gone"
    deleted.mkdir()
    monkeypatch.chdir(deleted)
    monkeypatch.setattr(sys, "path", ["beside", *sys.path])
    deleted.rmdir()
    environment = package(embedded=True).environment
    assert environment.local_paths and not [
        path for path in environment.local_paths if "beside" in path
    ]


def test_python_executable_option_sets_task_interpreter():
    packaged = package(configuration={"python.executable": "/opt/python"})
    assert packaged.environment.python_executable == "/opt/python"


def test_dependencies_from_configuration_are_shipped(tmp_path):
    for name in ("lib.py", "data.zip", "requirements.txt"):
        (tmp_path / name).write_text(name)
    environment = package(
        configuration={
            "python.files": f"{tmp_path}/lib.py",
            "python.archives": f"{tmp_path}/data.zip#here",
            "python.requirements": f"{tmp_path}/requirements.txt",
            "python.pythonpath": "/a:/b",
        }
    ).environment
    assert environment.python_files[0].endswith(":lib.py")
    assert environment.archives[0].endswith(":data.zip:here")
    assert environment.requirements.endswith(":requirements.txt")
    assert list(environment.local_paths) == ["/a", "/b"]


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
    monkeypatch.setattr(packaging, "program_modules", lambda already_shipped: (modules, []))
    monkeypatch.setattr(packaging, "import_roots", lambda: [tmp_path])
    packaged = package()
    digest, name = packaged.environment.python_files[0].split(":")
    assert (name, names_in(packaged.blobs[digest])) == ("program.zip", ["beside.py"])
    here = package(embedded=True).environment
    assert not here.python_files and here.local_paths[-1] == str(tmp_path)
