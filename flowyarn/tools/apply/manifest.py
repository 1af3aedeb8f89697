"""`jobs.yaml`: the jobs of a directory. Its words are those of Flink's Kubernetes operator."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final, NoReturn

from msgspec import Struct

from flowyarn.errors import ConfigurationError

#: The name of the file that describes a directory of jobs.
MANIFEST: Final = "jobs.yaml"
#: The largest number of parts in an option's key.
_NESTING_MAX: Final = 16

SAVEPOINT, STATELESS = "savepoint", "stateless"
RUNNING, SUSPENDED = "running", "suspended"


class JobSpec(Struct, frozen=True, kw_only=True):
    """One entry of `jobs`.

    Attributes:
        name: the entry's key: by it the job is known.
        program: what `flow run` takes, relative to the directory; "" with `py_module`.
        args: the program's own.
        entry_class: as `flow run -c`.
        py_module, py_files, py_archives, py_requirements: as `-pym`, `-pyfs`, `-pyarch`, `-pyreq`.
        parallelism: as `-p`.
        configuration: options of the job, those for all jobs included.
        upgrade_mode: SAVEPOINT: a changed job goes on from where it was; STATELESS: it begins anew.
        state: RUNNING or SUSPENDED.
        initial_savepoint_path: where a job begins that never ran.
        allow_non_restored_state: a changed program may leave state behind.
    """

    name: str
    program: str = ""
    args: tuple[str, ...] = ()
    entry_class: str | None = None
    py_module: str | None = None
    py_files: tuple[str, ...] = ()
    py_archives: tuple[str, ...] = ()
    py_requirements: str | None = None
    parallelism: int | None = None
    configuration: Mapping[str, str] = {}
    upgrade_mode: str = SAVEPOINT
    state: str = RUNNING
    initial_savepoint_path: str | None = None
    allow_non_restored_state: bool = False


class Manifest(Struct, frozen=True):
    """A directory of jobs.

    Attributes:
        directory: what paths are relative to.
        name: tells its jobs from those of other directories on the same cluster.
        target: as `flow run -t`; None: as configured.
        jobs: in the order of the file.
    """

    directory: Path
    name: str
    target: str | None
    jobs: tuple[JobSpec, ...]


def read_manifest(path: Path) -> Manifest:
    """The jobs of a directory.

    Args:
        path: the directory, or its `jobs.yaml`, which may have another name.

    Raises:
        ConfigurationError: there is no such file, or something in it is wrong; names file and line.
    """
    import yaml

    file = path / MANIFEST if path.is_dir() else path
    try:
        text = file.read_text(encoding="utf-8")
        node = yaml.compose(text, Loader=yaml.SafeLoader)
    except OSError as error:
        raise ConfigurationError(
            f"{file} cannot be read: {error.strerror}",
            hint=f"`flow apply` wants a directory with a {MANIFEST}, which names its jobs",
        ) from error
    except (yaml.YAMLError, UnicodeDecodeError, RecursionError) as error:
        mark = getattr(error, "problem_mark", None)
        where = f"{file}, line {mark.line + 1}" if mark else str(file)
        raise ConfigurationError(f"{where}: this is not YAML", detail=str(error)) from error
    reader = _Reader(file)
    said = reader.fields(node, _MANIFEST)
    common = said.get("configuration", {})
    jobs = tuple(
        reader.job(name, key, value, common) for name, key, value in reader.entries(said["jobs"])
    )
    directory = file.resolve().parent
    return Manifest(directory, said.get("name") or directory.name, said.get("target"), jobs)


class _Reader:
    """Takes YAML's nodes, which know their lines, into values."""

    def __init__(self, file: Path) -> None:
        self._file = file

    def fields(
        self, node: Any, known: Mapping[str, Callable[[_Reader, Any], Any]]
    ) -> dict[str, Any]:
        """The values of a mapping whose keys are known."""
        values: dict[str, Any] = {}
        for name, key, value in self.entries(node):
            if name not in known:
                self.refuse(key, f"there is no {name!r} here", f"known are {', '.join(known)}")
            values[name] = known[name](self, value)
        if known is _MANIFEST and "jobs" not in values:
            self.refuse(node, "`jobs` is missing", "it names the jobs, and the program of each")
        return values

    def job(self, name: str, key: Any, node: Any, common: Mapping[str, str]) -> JobSpec:
        """An entry of `jobs`; the program alone will do."""
        if _is_text(node):
            return JobSpec(name=name, program=self.text(node), configuration=common)
        said = self.fields(node, _JOB)
        if bool(said.get("program")) == bool(said.get("pyModule")):
            self.refuse(key, f"{name}: one of `program` and `pyModule` says what to run")
        configuration = {**common, **said.pop("configuration", {})}
        fields = {_snake(word): value for word, value in said.items()}
        return JobSpec(name=name, configuration=configuration, **fields)

    def entries(self, node: Any) -> list[tuple[str, Any, Any]]:
        """The keys of a mapping, as text and as nodes, and their values."""
        import yaml

        if not isinstance(node, yaml.MappingNode):
            self.refuse(node, "`key: value` was expected")
        found: list[tuple[str, Any, Any]] = []
        for key, value in node.value:
            name = self.text(key)
            if any(name == other for other, _, _ in found):
                self.refuse(key, f"{name!r} stands here twice")
            found.append((name, key, value))
        return found

    def text(self, node: Any) -> str:
        """A value that is no list and no mapping, as it is written."""
        if not _is_text(node) or not node.value:
            self.refuse(node, "a value was expected")
        return str(node.value)

    def texts(self, node: Any) -> tuple[str, ...]:
        """A list of values; one alone will do."""
        import yaml

        is_list = isinstance(node, yaml.SequenceNode)
        return tuple(map(self.text, node.value if is_list else [node]))

    def options(self, node: Any, prefix: str = "") -> dict[str, str]:
        """Options of a configuration, flat or nested; checked as in flow-conf.yaml."""
        from flowyarn.config.check import check

        if prefix.count(".") > _NESTING_MAX:
            self.refuse(node, "the options are nested too deeply", "remove the recursive anchor")
        values: dict[str, str] = {}
        for name, _, value in self.entries(node):
            if _is_text(value):
                values[f"{prefix}{name}"] = self.text(value)
            else:
                values.update(self.options(value, f"{prefix}{name}."))
        if prefix:
            return values
        checked, warnings = check(values, str(self._file))
        if warnings:
            self.refuse(node, warnings[0])
        return checked

    def number(self, node: Any) -> int:
        """A whole number above zero."""
        text = self.text(node)
        if not (text.isascii() and text.isdecimal()) or len(text) > 9 or not int(text):
            self.refuse(node, f"{text!r} is no whole number above 0")
        return int(text)

    def truth(self, node: Any) -> bool:
        """`true` or `false`."""
        return self.one_of("true", "false")(self, node) == "true"

    @staticmethod
    def one_of(*words: str) -> Callable[[_Reader, Any], str]:
        """Reads one of some words."""

        def read(reader: _Reader, node: Any) -> str:
            text = reader.text(node)
            if text.lower() not in words:
                reader.refuse(node, f"{text!r} is none of {', '.join(words)}")
            return text.lower()

        return read

    def refuse(self, node: Any, why: str, hint: str | None = None) -> NoReturn:
        """Say what is wrong, and in which line."""
        line = f", line {node.start_mark.line + 1}" if node is not None else ""
        raise ConfigurationError(f"{self._file}{line}: {why}", hint=hint)


def _is_text(node: Any) -> bool:
    import yaml

    return isinstance(node, yaml.ScalarNode)


def _snake(word: str) -> str:
    return "".join(f"_{one.lower()}" if one.isupper() else one for one in word)


_MANIFEST: Final[Mapping[str, Callable[[_Reader, Any], Any]]] = {
    "name": _Reader.text,
    "target": _Reader.text,
    "configuration": _Reader.options,
    "jobs": lambda reader, node: node,
}
_JOB: Final[Mapping[str, Callable[[_Reader, Any], Any]]] = {
    "program": _Reader.text,
    "args": _Reader.texts,
    "entryClass": _Reader.text,
    "pyModule": _Reader.text,
    "pyFiles": _Reader.texts,
    "pyArchives": _Reader.texts,
    "pyRequirements": _Reader.text,
    "parallelism": _Reader.number,
    "configuration": _Reader.options,
    "upgradeMode": _Reader.one_of(SAVEPOINT, STATELESS),
    "state": _Reader.one_of(RUNNING, SUSPENDED),
    "initialSavepointPath": _Reader.text,
    "allowNonRestoredState": _Reader.truth,
}
