import re
import zipfile
from pathlib import Path

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.deployment.yarn.shipped_files import ShippedFiles, shipped_files
from flowyarn.errors import ConfigurationError


def test_shipped_files_include_files_directories_and_archives(tmp_path: Path) -> None:
    (tmp_path / "one.txt").write_text("1")
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "words.txt").write_text("w")
    (tmp_path / "lib.tar.gz").touch()
    shipped = shipped_files(
        Configuration(
            {
                "yarn.ship-files": f"{tmp_path}/one.txt;file://{tmp_path}/data;hdfs://h/x/far.txt",
                "yarn.ship-archives": f"{tmp_path}/lib.tar.gz",
            }
        ),
        tmp_path,
    )
    assert set(shipped.files) == {"one.txt", "data", "far.txt", "lib.tar.gz"}
    assert shipped.archives == {"data", "lib.tar.gz"}
    assert shipped.files["far.txt"] == "hdfs://h/x/far.txt"
    with zipfile.ZipFile(shipped.files["data"]) as archive:
        assert archive.read("words.txt") == b"w"


@pytest.mark.parametrize(
    ("values", "words"),
    [
        ({"yarn.ship-files": "/none"}, "/none does not exist"),
        ({"yarn.ship-archives": "/etc/passwd"}, "is not an archive"),
        ({"yarn.ship-files": "hdfs://h/a/x;hdfs://h/b/x"}, "two shipped files are called x"),
    ],
)
def test_invalid_options_for_shipping_files_are_rejected(
    tmp_path: Path, values: dict[str, str], words: str
) -> None:
    with pytest.raises(ConfigurationError, match=words):
        shipped_files(Configuration(values), tmp_path)


@pytest.mark.parametrize("name", ["secret", "tmp", ".skein.sh"])
def test_file_cannot_be_shipped_under_a_name_that_is_reserved_in_the_container(name: str) -> None:
    shipped = ShippedFiles({"words.txt": "/data/words.txt", name: "/data/x"})
    with pytest.raises(ConfigurationError, match=f"^{re.escape(name)} cannot be shipped"):
        shipped.check_names({"env", "secret"})
    ShippedFiles({"words.txt": "/data/words.txt"}).check_names({"env", "secret"})
