"""The user's program: found, checked, and started in a child process.

`flow run` never runs user code in its own interpreter: the child
(`flowyarn.deployment.program.driver`) has the job's environment, and nothing that the program does
can harm the command. The child is told what to run by FLOWYARN_PROGRAM, and how by
FLOWYARN_CONTEXT.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import signal
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath

from flowyarn.errors import ProgramError, UsageError

#: The environment variable that tells the child process what to run.
PROGRAM_VARIABLE = "FLOWYARN_PROGRAM"
#: The environment variable with the process id of the command that has started the child.
PARENT_VARIABLE = "FLOWYARN_PARENT"
DRIVER_MODULE = "flowyarn.deployment.program.driver"

#: SIGCHLD may arrive before it is waited for, so the child is also checked at this interval (s).
CHILD_POLL_S = 1.0

_PR_SET_PDEATHSIG = 1

_ARCHIVES = (".zip", ".whl", ".egg", ".pyz")


@dataclass(frozen=True, kw_only=True)
class Program:
    """What to run, found and checked.

    Attributes:
        kind: "file" (a script), "sql" (a file of statements), "directory" (a directory or archive
            with `__main__.py`), "module" (as `python -m`) or "entry" (`module:function`, or a class
            with a `main`).
        target: the path, or the module's or entry's name.
        search_paths: go to the front of `sys.path`.
        ship: what the tasks must be able to import, by path: the program's own directory or
            archive.
    """

    kind: str
    target: str
    search_paths: tuple[str, ...] = ()
    ship: tuple[str, ...] = ()

    def to_json(
        self,
        arguments: Sequence[str],
        *,
        verbose: bool = False,
        plan_only: str | None = None,
        job_file: str | None = None,
    ) -> str:
        """The text for FLOWYARN_PROGRAM; see `run_program` for the parameters."""
        return json.dumps(
            {
                "kind": self.kind,
                "target": self.target,
                "search_paths": self.search_paths,
                "arguments": list(arguments),
                "verbose": verbose,
                "plan_only": plan_only,
                "job_file": job_file,
            }
        )


def find_program(
    path: str | None, *, entry: str | None = None, module: str | None = None
) -> Program:
    """The program that a command line names.

    Args:
        path: a .py or .sql file, a directory or archive of a package, a wheel; "-" for the standard
            input; or None with `module`.
        entry: `-c`: a function, `module:function` or `module.Class` whose `main` is run.
        module: `-pym`: a module to run as `python -m` does; it comes from the Python files.

    Raises:
        UsageError: nothing, or too much, was named.
        ProgramError: there is no such file, or it is nothing that can be run.
    """
    if module is not None:
        if path is not None and not entry:
            raise UsageError("a program is named twice: by its path and with -pym")
        return Program(kind="module", target=module)
    if not path:
        raise UsageError(
            "no program was given",
            hint="flow run job.py, or -py FILE, or -pym MODULE with -pyfs; see flow run --help",
        )
    if path == "-":
        return Program(kind="file", target="/dev/stdin", search_paths=(os.getcwd(),))
    file = Path(path).expanduser()
    if not file.exists():
        raise ProgramError(
            f"there is no program {path}", hint=f"paths are relative to {Path.cwd()}"
        )
    if file.suffix == ".jar":
        raise ProgramError(
            f"{path} is a Java program", detail="flowyarn runs programs written in Python"
        )
    if file.is_dir():
        return _in_directory(file.resolve(), entry)
    if file.suffix in _ARCHIVES:
        return _in_archive(file.resolve(), entry)
    if file.suffix == ".sql" and entry is None:
        return Program(kind="sql", target=str(file.resolve()))
    if entry is None:
        # A pipe cannot be opened by its resolved path, so that is used for regular files only.
        resolved = file.resolve() if file.is_file() else file.absolute()
        return Program(kind="file", target=str(resolved))
    if file.suffix != ".py":
        raise ProgramError(f"-c cannot look into {path}", detail="it is not a .py file")
    name = entry if ":" in entry else f"{file.stem}:{entry.removeprefix(file.stem + '.')}"
    file = file.resolve()
    return Program(kind="entry", target=name, search_paths=(str(file.parent),), ship=(str(file),))


def _in_directory(directory: Path, entry: str | None) -> Program:
    """A directory's program: the directory is a package itself, or holds modules and packages."""
    is_package = (directory / "__init__.py").exists()
    search = str(directory.parent if is_package else directory)
    ship = (str(directory),)
    if entry is not None:
        return Program(kind="entry", target=entry, search_paths=(search,), ship=ship)
    if not (directory / "__main__.py").exists():
        raise _no_entry(directory, sorted(path.stem for path in directory.glob("*.py")))
    if is_package:
        return Program(kind="module", target=directory.name, search_paths=(search,), ship=ship)
    return Program(kind="directory", target=str(directory), ship=ship)


def _in_archive(file: Path, entry: str | None) -> Program:
    """The program of a zip or a wheel: as a directory of the same contents."""
    try:
        with zipfile.ZipFile(file) as archive:
            names = archive.namelist()
    except zipfile.BadZipFile as error:
        raise ProgramError(f"{file} is not a zip archive", detail=str(error)) from error
    search, ship = (str(file),), (str(file),)
    if entry is not None:
        return Program(kind="entry", target=entry, search_paths=search, ship=ship)
    if "__main__.py" in names:
        return Program(kind="directory", target=str(file), ship=ship)
    paths = [PurePosixPath(name) for name in names]
    mains = [path.parts[0] for path in paths if len(path.parts) == 2 and path.name == "__main__.py"]
    if len(mains) == 1:
        return Program(kind="module", target=mains[0], search_paths=search, ship=ship)
    tops = {path.parts[0] for path in paths if path.suffix == ".py"}
    raise _no_entry(file, sorted(name.removesuffix(".py") for name in tops))


def _no_entry(where: Path, modules: Sequence[str]) -> ProgramError:
    kind = "directory" if where.is_dir() else "archive"
    found = ", ".join(module for module in modules if module != "__init__") or "no Python files"
    return ProgramError(
        f"the {kind} {where} does not say where it begins",
        detail=f"it has no __main__.py, and no -c was given; it contains: {found}",
        hint="name the entry with -c module:function, or add a __main__.py",
    )


# ----------------------------------------------------------------------------------- the child


def run_program(
    program: Program,
    arguments: Sequence[str],
    *,
    context_json: str,
    interpreter: str | None = None,
    python_files: Sequence[str] = (),
    environment: Mapping[str, str] | None = None,
    verbose: bool = False,
    plan_only: str | None = None,
    job_file: str | None = None,
) -> int:
    """Run a program in a child process, to its end; its exit code.

    Signals are the child's to handle.

    Args:
        program: what to run.
        arguments: the program's own.
        context_json: the child's FLOWYARN_CONTEXT.
        interpreter: of the child; None for this one.
        python_files: of `-pyfs`: what `main()` itself must be able to import.
        environment: further environment variables of the child.
        verbose: tracebacks of ours are shown too.
        plan_only: the plan is shown, as "text" or "json", and no job is run.
        job_file: the job is not submitted but written there (`deployment.job_file`).
    """
    python = interpreter or sys.executable
    with _importable(python_files) as extra:
        described = replace(program, search_paths=(*program.search_paths, *extra))
        variables = {
            **os.environ,
            **(environment or {}),
            PROGRAM_VARIABLE: described.to_json(
                (), verbose=verbose, plan_only=plan_only, job_file=job_file
            ),
            "FLOWYARN_CONTEXT": context_json,
            PARENT_VARIABLE: str(os.getpid()),
        }
        # With -P the working directory is not on the program's path, as with `python FILE`. The
        # arguments stand in the command, since a long list would not fit into one variable.
        command = [python, "-P", "-m", DRIVER_MODULE, *arguments]
        # The child starts with Ctrl-C blocked, and unblocks it when it can handle it.
        before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
        try:
            # The child inherits all open files, as for `flow run <(make_program)`.
            child = subprocess.Popen(command, env=variables, close_fds=False)
            code = _wait(child)
        except OSError as error:
            raise ProgramError(
                f"the interpreter {python} cannot be started", detail=error.strerror
            ) from error
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, before)
    return code if code >= 0 else 128 - code


def check_interpreter(python: str) -> None:
    """Refuse an interpreter that cannot run a program of ours.

    Raises:
        ProgramError: it cannot be started, or has no flowyarn.
    """
    # The working directory is removed from the path, since anybody may have put files there.
    # (Interpreters before 3.11 have no -P.)
    test = "import sys; sys.path[:] = filter(None, sys.path); import flowyarn"
    try:
        done = subprocess.run([python, "-c", test], capture_output=True, text=True, check=False)
    except OSError as error:
        raise ProgramError(
            f"the interpreter {python} cannot be started", detail=error.strerror
        ) from error
    if done.returncode:
        raise ProgramError(
            f"the interpreter {python} has no flowyarn",
            detail=done.stderr.strip().splitlines()[-1] if done.stderr.strip() else None,
            hint=f"install it there: {python} -m pip install flowyarn",
        )


def end_with_parent() -> tuple[str, ...]:
    """What the child does first: it is told to end when its command is gone, however that came.

    Returns:
        what stood behind `flow run`; () if that is not known.
    """
    parent = os.environ.pop(PARENT_VARIABLE, None)
    if parent is None:
        return ()
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)
    try:
        os.kill(int(parent), 0)
        command = Path("/proc", parent, "cmdline").read_text().split("\0")[:-1]
    except (ProcessLookupError, FileNotFoundError):  # the process or the file was gone already
        signal.raise_signal(signal.SIGTERM)
        return ()
    return tuple(command[command.index("run") + 1 :]) if "run" in command else ()


def without_savepoint(command: Sequence[str], arguments: Sequence[str]) -> list[str]:
    """A command line of `flow run` without the checkpoint that it names, to name another one.

    Args:
        command: what stands behind `flow run`.
        arguments: the program's own, at its end: they may look the same.
    """
    options_end = max(0, len(command) - len(arguments))
    rest = iter(command[:options_end])
    kept = []
    for option in rest:
        if option in ("-s", "--fromSavepoint"):
            next(rest, None)
        elif not option.startswith("--fromSavepoint="):
            kept.append(option)
    return [*kept, *command[options_end:]]


def _wait(child: subprocess.Popen[bytes]) -> int:
    """Wait for the child, and see that it hears of signals: once each where that can be known.

    Ctrl-C on a terminal reaches the child by itself (both are in its foreground process group); a
    SIGINT that somebody sent to this process, and any SIGTERM, are passed on.
    """
    watched = {signal.SIGINT, signal.SIGTERM, signal.SIGCHLD}
    before = signal.pthread_sigmask(signal.SIG_BLOCK, watched)
    try:
        while (code := child.poll()) is None:
            told = signal.sigtimedwait(watched, CHILD_POLL_S)
            # After this process was stopped (Ctrl-Z) and continued, Python may return an empty
            # result.
            if told is None or told.si_signo not in (signal.SIGINT, signal.SIGTERM):
                continue
            # The signal was sent by a process; Ctrl-C in the terminal reaches the child by itself.
            if told.si_signo == signal.SIGTERM or told.si_code <= 0:
                child.send_signal(told.si_signo)
        return code
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


@contextlib.contextmanager
def _importable(python_files: Sequence[str]) -> Iterator[tuple[str, ...]]:
    """Entries of `sys.path` by which exactly the named files can be imported.

    A module or package gets a directory of its own, so that its neighbours, which do not travel to
    the tasks, are not found here either.
    """
    with contextlib.ExitStack() as directories:
        paths = []
        for name in python_files:
            file = Path(name.removeprefix("file://")).expanduser().absolute()
            if file.suffix == ".py" or (file / "__init__.py").exists():
                own = directories.enter_context(
                    tempfile.TemporaryDirectory(prefix="flowyarn-pyfs-")
                )
                Path(own, file.name).symlink_to(file)
                paths.append(own)
            else:
                paths.append(str(file))
        yield tuple(paths)
