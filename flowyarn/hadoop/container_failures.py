"""Reduction of a failed YARN container's output and diagnostics to a cause and a remedy.

The client uses this module for the JobManager's container, and the JobManager for the containers of
TaskManagers. `flowyarn.deployment.yarn.container_scripts` collects the output on the node.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

#: The prefix of the lines of a container's output within YARN's diagnostics.
OUTPUT_PREFIX: Final = "log> "
#: The suffix of the file in the application's directory that has a failed TaskManager's output. The
#: file is named after the TaskManager.
FAILED_START_SUFFIX: Final = ".failed-start"
#: The text that precedes a TaskManager's failure in the reason why a job waits for slots.
LAST_START_FAILED: Final = "the last start failed: "
#: The text between the cause and the remedy in the result of `task_manager_failure`.
REMEDY_SEPARATOR: Final = ". Hint: "
#: The error of Hadoop's libraries on a Java version that has no SecurityManager.
JAVA_TOO_NEW: Final = "getSubject is (not supported|supported only)"

_LINES_MAX: Final = 6
_LINE_CHARS_MAX: Final = 400
_MEMORY_KILL: Final = "killed by YARN for using too much"
_NOT_LOCALIZED: Final = "the node could not fetch the container's files"

_LOCALIZATION = re.compile(
    r"[Ll]ocaliz|FSDownload|Failed to download|does not exist|changed on src filesystem|"
    r"Permission denied|No space|valid local directory|initialization failed|untarring"
)
_ATTEMPTS = re.compile(
    r"(Application \S+ failed (?P<count>\d+) times.*? )?AM Container for \S+ exited with\s+"
    r"exitCode: (?P<status>-?\d+)"
)
_USAGE = re.compile(
    r"beyond (?:the )?'?(?P<kind>\w+)'? memory limits?\. "
    r"Current usage: (?P<physical>[^;]*? memory used); (?P<virtual>[^;]*? memory used)"
)
#: Timestamps and other prefixes that YARN, Java's logging and the shell add to a line.
_DECORATION = re.compile(
    r"\[\d{4}-\d\d-\d\d [\d:.]+\]|^Failing this attempt\.\s*Diagnostics:|"
    r"^\d+[/-]\d\d[/-]\d\d [\d:,]+ |^\.skein\.sh: line \d+: |^Exception in thread \"main\" "
)
_NOISE = re.compile(
    r"(NOTE: )?Picked up |SLF4J|log4j:|WARNING: |WARN .*NativeCodeLoader|INFO |WARN +supervisor|"
    r"at \S+\(|\.\.\. \d+ (more|common)|Traceback \(most|During handling of|The above exception|"
    r"Exception from container-launch|Container id:|Exit code:|Container exited with|Error files?:|"
    r"Last \d+ bytes of|For more detailed output|\. Failing the application|Stack trace:|"
    r"Container killed on request|Killed by external signal|"
    r"Python runtime state:|Current thread 0x|<no Python frame>"
)
_EXCEPTION_NAMES = re.compile(r"^(Caused by: |[\w.$]+Exception: )+")
#: The directory of a container or of a localized archive, which differs between failures.
_LOCAL_DIRECTORY = re.compile(r"/[^\s\"']*/(container_\w+|filecache/\d+/[^\s/]+)/")
_FRAME = re.compile(r'\s+File ".*", line \d+')

#: Patterns for a failure, each with its remedy. The first match applies. `{memory}` is the option
#: for the container's size, and `{env}` is the prefix of the options for its environment.
_REMEDIES: Final = (
    (
        r"too much virtual memory",
        "raise {memory}, or ask the cluster's administrator to raise "
        "yarn.nodemanager.vmem-pmem-ratio",
    ),
    (r"too much memory|\bMemoryError", "raise {memory}"),
    (
        r"bin/java: (No such file|Permission denied)|java: command not found",
        "set {env}JAVA_HOME to a directory on the nodes that contains bin/java (Java 8 or later)",
    ),
    (
        r"UnsupportedClassVersionError|Unsupported major\.minor",
        "the node's Java is too old; set {env}JAVA_HOME to a newer Java on the nodes (8 or later)",
    ),
    (
        JAVA_TOO_NEW,
        "the node's Java is too new for its Hadoop; set {env}JAVA_HOME to the Java that runs the "
        "NodeManagers",
    ),
    (
        r"has the architecture|Exec format error|cannot execute binary file|wrong ELF class",
        "the node's architecture must be x86-64; select such nodes with "
        "yarn.application.node-label, and ship only packages for x86-64",
    ),
    (
        r"mounted noexec|failed to map segment|bin/(start-)?python\S*: .*Permission denied",
        "ask the cluster's administrator to mount the directories in "
        "yarn.nodemanager.local-dirs without noexec",
    ),
    (
        r"cannot load libcrypt\.so\.1",
        "the ApplicationMaster's TLS library needs libcrypt.so.1; install it on the nodes (the "
        "package libxcrypt-compat or libcrypt1), or add its directory to {env}LD_LIBRARY_PATH",
    ),
    (
        r"kernel too old",
        "the node's kernel is too old for this machine's glibc; submit from a machine with the "
        "nodes' operating system",
    ),
    (
        r"CPU does not support x86-64|CPU ISA level is lower",
        "the node's CPU is too old for this machine's glibc; submit from a machine with the "
        "nodes' operating system",
    ),
    (
        r"version `(GLIBC|GLIBCXX|CXXABI)_\S+ not found",
        "a package was built for a newer system than the node's; use a wheel with an older "
        "manylinux tag, or install the package on a machine with the nodes' operating system",
    ),
    (
        r"error while loading shared libraries|cannot open shared object file",
        "install the library on this machine so that it is shipped with the Python environment, "
        "or install it on the nodes",
    ),
    (
        r"Illegal instruction",
        "a package needs CPU instructions that the node lacks; install a build for older CPUs",
    ),
    (
        r"Unrecognized (VM )?option|Could not create the Java Virtual Machine|initialization of VM",
        "check that {env}JAVA_HOME is Java 8 or later, and that this Java accepts "
        "{env}JAVA_TOOL_OPTIONS",
    ),
    (
        r"NoClassDefFoundError|Could not find or load main class",
        "set yarn.application.classpath in this machine's yarn-site.xml to the output of "
        "`yarn classpath` on a node",
    ),
    (
        r"No space left on device|Disk quota exceeded|valid local directory|No space available",
        "free space in the node's yarn.nodemanager.local-dirs, or submit from a smaller Python "
        "environment",
    ),
    (
        _NOT_LOCALIZED,
        "check that the file is readable and did not change after the submission, and that the "
        "node can reach HDFS; then submit again",
    ),
    (
        r"\b(ModuleNotFound|Import|Syntax)Error\b|Fatal Python error|in <module>",
        "check that the import works in the Python environment from which you submit, and that no "
        "{env}PYTHON* option overrides that environment",
    ),
    (
        r"exit code 137",
        "the process was killed, probably by the kernel for lack of memory; raise {memory}",
    ),
)


@dataclass(frozen=True)
class ContainerFailure:
    """The reason why a container failed.

    Attributes:
        lines: The relevant lines of YARN's diagnostics and of the container's output.
        remedy: The remedy, or "" if the kind of failure is unknown.
    """

    lines: tuple[str, ...]
    remedy: str = ""


def job_manager_failure(diagnostics: str) -> ContainerFailure:
    """Return the failure of the JobManager's container, given the diagnostics from YARN.

    `diagnostics` may belong to an application or to an attempt. Diagnostics that describe no
    container failure, such as a job's failure, are returned unchanged and without a remedy.
    """
    lines = diagnostics.splitlines()
    # YARN repeats the output, and puts a timestamp in front of some lines.
    output = [line.partition(OUTPUT_PREFIX)[2] for line in lines if OUTPUT_PREFIX in line]
    if attempts := _ATTEMPTS.match(diagnostics):
        times = "" if attempts["count"] in (None, "1") else f" {attempts['count']} times"
        summary = f"the JobManager's container failed{times}"
        if usage := _USAGE.search(diagnostics):
            kind = usage["kind"].lower()
            memory = "virtual memory" if kind == "virtual" else "memory"
            output = [f"{_MEMORY_KILL} {memory}: {usage[kind]}"]
        elif attempts["status"] == "-1000":
            summary += f", because {_NOT_LOCALIZED}"
            output = _exception_messages(lines[1:])
        elif not output:
            summary += f" with exit code {attempts['status']}"
        output = output or lines[1:]
    elif output and lines[1:] and lines[1].startswith(OUTPUT_PREFIX):
        summary = lines[0]  # from the JobManager's supervisor
    else:
        return ContainerFailure(tuple(lines))
    remedy = _remedy("\n".join([summary, *output]), "the JobManager's memory (-jm)", "master")
    return ContainerFailure((summary, *_relevant(output)), remedy)


def task_manager_failure(output: str) -> str:
    """Return one line with the cause and, if known, the remedy, given a TaskManager's output."""
    return _with_remedy("; ".join(_relevant(output.splitlines())), output)


def localization_failure(diagnostics: str) -> str:
    """Describe why a TaskManager's node could not fetch its files, or return "" if it could."""
    if not _LOCALIZATION.search(diagnostics):
        return ""
    cause = f"{_NOT_LOCALIZED}: {'; '.join(_exception_messages(diagnostics.splitlines()))}"
    return _with_remedy(cause, f"{cause}\n{diagnostics}")


def with_memory_remedy(reason: str) -> str:
    """Add the remedy to the exit reason of a TaskManager if YARN killed it for its memory usage."""
    return _with_remedy(reason, reason) if reason.startswith(_MEMORY_KILL) else reason


def _with_remedy(cause: str, text: str) -> str:
    remedy = _remedy(text, "the TaskManagers' memory (-tm)", "taskmanager")
    return f"{cause}{REMEDY_SEPARATOR}{remedy}" if remedy else cause


def _remedy(text: str, memory: str, role: str) -> str:
    remedy = next((remedy for pattern, remedy in _REMEDIES if re.search(pattern, text)), "")
    return remedy.format(memory=memory, env=f"containerized.{role}.env.")


def _exception_messages(output: list[str]) -> list[str]:
    """Return the innermost messages of a Java exception, which YARN repeats in several forms."""
    lines = (_DECORATION.sub("", line).strip() for line in output)
    return _relevant(_EXCEPTION_NAMES.sub("", line) for line in lines)[-2:]


def _relevant(output: Iterable[str]) -> list[str]:
    """Return the last distinct lines, without boilerplate and all but one Python stack frame."""
    lines: list[str] = []
    is_source = False
    for raw_line in dict.fromkeys(_LOCAL_DIRECTORY.sub("", line) for line in output):
        if _FRAME.match(raw_line):
            is_source = True
            if "<frozen " not in raw_line:
                lines = [line for line in lines if not line.startswith('File "')]
                lines.append(raw_line.strip())
            continue
        is_source = is_source and raw_line.startswith("    ")
        line = _DECORATION.sub("", raw_line).strip()
        if line.startswith("Fatal Python error: init_"):
            lines.clear()  # the interpreter's path configuration
        if line and not is_source and not _NOISE.match(line):
            lines.append(line[:_LINE_CHARS_MAX])
    return list(dict.fromkeys(lines))[-_LINES_MAX:]
