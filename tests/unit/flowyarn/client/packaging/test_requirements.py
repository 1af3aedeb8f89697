import hashlib
import importlib
import io
import sys
import tarfile
import zipfile

import pytest

from flowyarn.client.packaging.program_modules import program_modules
from flowyarn.client.packaging.requirements import (
    install_requirements,
    read_requirements,
    upload_requirements,
)
from flowyarn.errors import ProgramError
from flowyarn.system.pip import pip_install

METADATA = "Metadata-Version: 2.1\nName: flowtest\nVersion: {}\n"
WHEEL = "Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    return tmp_path / "flowyarn" / "requirements"


@pytest.fixture
def packages(tmp_path):
    """Create a directory with one wheel, and a requirements.txt that requires it."""
    directory = tmp_path / "packages"
    directory.mkdir()
    make_package(directory, "1.0", "x = 42")
    (tmp_path / "requirements.txt").write_text("flowtest==1.0\n")
    return directory


def make_package(directory, version, code):
    """Write a wheel for the `flowtest` package."""
    about = f"flowtest-{version}.dist-info"
    with zipfile.ZipFile(directory / f"flowtest-{version}-py3-none-any.whl", "w") as wheel:
        wheel.writestr("flowtest.py", code)
        wheel.writestr(f"{about}/METADATA", METADATA.format(version))
        wheel.writestr(f"{about}/WHEEL", WHEEL)
        wheel.writestr(f"{about}/RECORD", "")


@pytest.mark.extended
def test_requirements_are_installed_once(tmp_path, packages, capfd):
    def install():
        file = str(tmp_path / "requirements.txt")
        return install_requirements(file, str(packages))

    installed = install()
    assert (installed / "flowtest.py").read_text() == "x = 42"
    assert "installing" in capfd.readouterr().err
    assert install() == installed
    assert capfd.readouterr().err == ""


@pytest.mark.extended
@pytest.mark.slow
def test_modules_installed_from_requirements_are_not_shipped_as_user_code(
    tmp_path, packages, monkeypatch
):
    """Program modules are shipped without sibling files, such as NumPy's shared libraries."""
    installed = install_requirements(str(tmp_path / "requirements.txt"), str(packages))
    monkeypatch.syspath_prepend(str(installed))
    monkeypatch.delitem(sys.modules, "flowtest", raising=False)
    assert importlib.import_module("flowtest").x == 42
    assert "flowtest.py" not in program_modules()[0]
    monkeypatch.delitem(sys.modules, "flowtest")


@pytest.mark.extended
def test_pip_failure_is_reported_and_not_cached(tmp_path, packages, cache):
    (tmp_path / "requirements.txt").write_text("flowtest==2.0\n")
    file = str(tmp_path / "requirements.txt")
    with pytest.raises(ProgramError, match="cannot be installed") as caught:
        install_requirements(file, str(packages))
    assert "flowtest==2.0" in caught.value.detail
    assert not list(cache.glob("*/"))


def test_missing_requirements_file_is_rejected(tmp_path):
    with pytest.raises(ProgramError, match="-pyreq: /no/requirements.txt does not exist"):
        install_requirements("/no/requirements.txt", None)


def test_included_requirements_files_are_inlined(tmp_path):
    (tmp_path / "more").mkdir()
    for name, text in {
        "all.txt": "a==1\r\n-r more/one.txt  # both\n--requirement=more/two.txt\n-r no.txt\nz\n",
        "more/one.txt": "b  # -r two.txt\n-rtwo.txt\n",
        "more/two.txt": "c\n-r ../all.txt",
    }.items():
        (tmp_path / name).write_text(text, newline="")
    assert read_requirements(tmp_path / "all.txt").decode().splitlines() == [
        "a==1",
        *("b  # -r two.txt", "c", "-r ../all.txt"),
        *("c", "-r ../all.txt"),
        "-r no.txt",
        "z",
    ]


@pytest.mark.extended
def test_constraints_are_shipped_with_requirements(tmp_path, packages):
    make_package(packages, "2.0", "x = 43")
    (tmp_path / "requirements.txt").write_text("-c versions.txt  # ours\nflowtest\n")
    (tmp_path / "versions.txt").write_text("-c common.txt\nother==3 # 100 %\n")
    (tmp_path / "common.txt").write_text("flowtest<2\n")
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    (elsewhere / "sent.txt").write_bytes(read_requirements(tmp_path / "requirements.txt"))
    site = elsewhere / "site"
    assert pip_install(sys.executable, elsewhere / "sent.txt", packages, site) is None
    assert (site / "flowtest.py").read_text() == "x = 42"


@pytest.mark.extended
@pytest.mark.slow
def test_changed_constraints_trigger_new_installation(tmp_path, packages):
    make_package(packages, "2.0", "x = 43")
    (tmp_path / "requirements.txt").write_text("-c versions.txt\nflowtest\n")
    for version, code in ("1.0", "x = 42"), ("2.0", "x = 43"):
        (tmp_path / "versions.txt").write_text(f"flowtest=={version}")
        installed = install_requirements(str(tmp_path / "requirements.txt"), str(packages))
        assert (installed / "flowtest.py").read_text() == code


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


def test_installed_requirements_are_archived_once_with_bytecode(tmp_path):
    directory = tmp_path / "installed"
    (directory / "package" / "__pycache__").mkdir(parents=True)
    (directory / "package" / "__init__.py").write_text("x = 1")
    (directory / "package" / "__pycache__" / "old.pyc").write_text("not this one")
    (directory / "module.py").write_text("y = 2")
    (directory / "bin").mkdir()
    (directory / "bin" / "tool").touch(0o755)
    store = Store()
    sha256 = upload_requirements(directory, store)
    ((name, data),) = store.files.items()
    assert name == f"{sha256}.tar.gz"
    assert hashlib.sha256(data).hexdigest() == sha256
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        names = archive.getnames()
        assert archive.getmember("bin/tool").mode == 0o755
    tag = sys.implementation.cache_tag
    assert names == [
        f"__pycache__/module.{tag}.pyc",
        "bin/tool",
        "module.py",
        "package/__init__.py",
        f"package/__pycache__/__init__.{tag}.pyc",
    ]
    (directory / "module.py").write_text("never looked at again")
    assert upload_requirements(directory, store) == sha256
    store.files.clear()  # Simulate deletion of the archive from the store.
    assert upload_requirements(directory, store) != sha256
