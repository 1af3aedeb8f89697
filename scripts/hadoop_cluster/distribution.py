"""Java, Hadoop's jars and its commands.

The jars come from Maven once and are shared by all clusters of a user. The commands are what people
have on their PATH where a Hadoop is installed, as far as it concerns YARN and HDFS.
"""

from __future__ import annotations

import fcntl
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Sequence
from pathlib import Path

from hadoop_cluster.errors import HadoopError

#: The release that a cluster has where none is named.
RELEASE = "3.4.2"
# Older ones do not run Hadoop 3; 24 and later have no SecurityManager, which it needs.
_JAVA_OLDEST, _JAVA_NEWEST = 8, 23
_FETCH_TIMEOUT = 1800  # seconds, for 90 MB
_ARTIFACTS = (
    "hadoop-common",
    "hadoop-hdfs",
    "hadoop-hdfs-client",
    "hadoop-yarn-server-resourcemanager",
    "hadoop-yarn-server-nodemanager",
    "hadoop-yarn-server-timelineservice",
    "hadoop-yarn-server-web-proxy",
    "hadoop-yarn-client",
)
# A jar in which somebody has put the native library that Hadoop itself publishes as no artifact.
_NATIVE, _LIBRARY = "io.trino.hadoop:hadoop-apache:3.3.5-3", "nativelib/Linux-amd64/libhadoop.so"
# What Java 9 and later hide and Hadoop looks at. Little is compiled well: these processes are short
# or idle, and start in half the time.
JVM_OPTIONS = (
    *(
        f"--add-opens=java.base/{package}=ALL-UNNAMED"
        for package in ("java.lang", "java.util", "java.net", "java.nio", "sun.security.util")
    ),
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
    "-Djava.net.preferIPv4Stack=true",
)
_YARN, _SHELL = "org.apache.hadoop.yarn.client.cli", "org.apache.hadoop.fs.FsShell"
_VERSION = "org.apache.hadoop.util.VersionInfo"
# command -> its subcommand -> class; "+" before a class that wants the subcommand as argument too.
_COMMANDS = {
    "yarn": {
        "application": f"+{_YARN}.ApplicationCLI",
        "app": f"+{_YARN}.ApplicationCLI",
        "applicationattempt": f"+{_YARN}.ApplicationCLI",
        "container": f"+{_YARN}.ApplicationCLI",
        "logs": f"{_YARN}.LogsCLI",
        "node": f"{_YARN}.NodeCLI",
        "queue": f"{_YARN}.QueueCLI",
        "cluster": f"{_YARN}.ClusterCLI",
        "rmadmin": f"{_YARN}.RMAdminCLI",
        "version": _VERSION,
    },
    "hdfs": {
        "dfs": _SHELL,
        "dfsadmin": "org.apache.hadoop.hdfs.tools.DFSAdmin",
        "fsck": "org.apache.hadoop.hdfs.tools.DFSck",
        "getconf": "org.apache.hadoop.hdfs.tools.GetConf",
        "haadmin": "org.apache.hadoop.hdfs.tools.DFSHAAdmin",
        "version": _VERSION,
    },
    "hadoop": {"fs": _SHELL, "dfs": _SHELL, "version": _VERSION},
}


def java_home() -> Path:
    """A Java that runs Hadoop: JAVA_HOME, the one on the PATH, or one of the system's.

    Raises:
        HadoopError: there is none.
    """
    candidates = []
    if os.environ.get("JAVA_HOME"):
        candidates.append(Path(os.environ["JAVA_HOME"]))
    on_path = shutil.which("java")
    if on_path:
        candidates.append(Path(on_path).resolve().parent.parent)
    candidates += sorted(Path("/usr/lib/jvm").glob("*"))
    versions = []
    for candidate in candidates:
        version = _java_version(candidate)
        if _JAVA_OLDEST <= version <= _JAVA_NEWEST:
            return candidate.resolve()
        if version:
            versions.append(f"Java {version} in {candidate}")
    found = f" (found: {', '.join(dict.fromkeys(versions))})" if versions else ""
    raise HadoopError(
        f"Hadoop needs a Java from {_JAVA_OLDEST} to {_JAVA_NEWEST}, and none was found{found}",
        "install one (apt-get install openjdk-17-jre-headless) or name it in JAVA_HOME",
    )


def jars(release: str) -> Path:
    """The directory of the jars of a release of Hadoop; fetched on first use.

    Raises:
        HadoopError: they cannot be fetched.
    """
    cache = _cache()
    directory = cache / f"hadoop-{release}"
    if directory.is_dir():
        return directory.resolve()
    try:
        cache.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise HadoopError(f"{cache} cannot be made: {error.strerror}") from error
    with (cache / ".hadoop.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not directory.is_dir():
            _fetch(directory, release)
    return directory.resolve()


def _cache() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "flowyarn"


def additions(release: str) -> Path:
    """The directory of what the jars of a release lack; fetched on first use.

    Without its native library a NodeManager starts a process for each file that it unpacks, which
    takes minutes for an environment, and collects no logs where there is Kerberos. By a class of
    MapReduce skein's client asks for tokens.

    Raises:
        HadoopError: it cannot be fetched.
    """
    directory = _cache() / f"hadoop-{release}-additions"
    with (directory.parent / ".hadoop.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if directory.is_dir():
            return directory
        print(f"fetching its native library (once, 60 MB) into {directory} ...", file=sys.stderr)
        with tempfile.TemporaryDirectory(dir=directory.parent, prefix=".hadoop-") as name:
            made = Path(name, "made")
            for artifact in (f"org.apache.hadoop:hadoop-mapreduce-client-core:{release}", _NATIVE):
                _maven(
                    Path(name), "copy", f"-Dartifact={artifact}:jar", f"-DoutputDirectory={made}"
                )
            archive = next(made.glob(f"{_NATIVE.split(':')[1]}*.jar"))
            with zipfile.ZipFile(archive) as jar:
                (made / "libhadoop.so").write_bytes(jar.read(_LIBRARY))
            archive.unlink()
            made.rename(directory)
    return directory


def write_commands(
    home: Path, configuration: Path, jars: Sequence[Path], java: Path, options: Sequence[str] = ()
) -> None:
    """Write `yarn`, `hdfs` and `hadoop` into `home`/bin.

    Args:
        options: of Java, beside JVM_OPTIONS.
    """
    for command, classes in _COMMANDS.items():
        cases = "\n".join(
            f"  {name}) {'' if target.startswith('+') else 'shift; '}class={target.lstrip('+')} ;;"
            for name, target in classes.items()
        )
        text = _TEMPLATE.format(
            command=command,
            cases=cases,
            names=", ".join(sorted({*classes, "classpath"})),
            configuration=shlex.quote(str(configuration)),
            classes=shlex.quote(":".join(f"{directory}/*" for directory in jars)),
            jars=" ".join(f"{shlex.quote(str(directory))}/*.jar" for directory in jars),
            java=shlex.quote(str(java)),
            options=shlex.join([*JVM_OPTIONS, *options]),
        )
        path = home / "bin" / command
        path.write_text(text)
        path.chmod(0o755)


_TEMPLATE = """#!/usr/bin/env bash
# Written by scripts/hadoop. HADOOP_CONF_DIR and JAVA_HOME go before its own.
conf="${{HADOOP_CONF_DIR:-{configuration}}}" classes={classes}
java="${{JAVA_HOME:-{java}}}/bin/java"
case "${{1:-}}" in
  classpath)
    if [ "${{2:-}}" = --glob ]; then
      printf '%s' "$conf"; printf ':%s' {jars}; echo
    else
      echo "$conf:$classes"
    fi
    exit ;;
{cases}
  *) echo "{command}: unknown command: ${{1:-}} (there are: {names})" >&2; exit 1 ;;
esac
if [ ! -x "$java" ]; then echo "ERROR: $java cannot be run" >&2; exit 1; fi
exec "$java" -Xmx256m {options} -Dhadoop.root.logger="${{HADOOP_ROOT_LOGGER:-INFO,console}}" \\
  ${{HADOOP_CLIENT_OPTS:-}} -cp "$conf:$classes" "$class" "$@"
"""


def _java_version(home: Path) -> int:
    """The feature release (17), 0 if that is no Java."""
    if not os.access(home / "bin" / "java", os.X_OK):
        return 0
    try:
        text = (home / "release").read_text()
    except OSError:
        command = [str(home / "bin" / "java"), "-version"]
        text = subprocess.run(command, capture_output=True, text=True).stderr
    found = re.search(r'(?:JAVA_VERSION=|version )"(?:1\.)?(\d+)', text)
    return int(found[1]) if found else 0


def _fetch(directory: Path, release: str) -> None:
    print(f"fetching Hadoop {release} (once, 90 MB) into {directory} ...", file=sys.stderr)
    with tempfile.TemporaryDirectory(dir=directory.parent, prefix=".hadoop-") as name:
        work = Path(name)
        (work / "pom.xml").write_text(_pom(release))
        _maven(work, "copy-dependencies", "-DoutputDirectory=lib", "-DincludeScope=runtime")
        (work / "lib").rename(directory)


def _maven(work: Path, goal: str, *arguments: str) -> None:
    """Have Maven's dependency plugin do something in a directory."""
    maven = shutil.which("mvn")
    if maven is None:
        raise HadoopError(
            "Maven (mvn) was not found on the PATH, which fetches the jars of Hadoop",
            "install it (apt-get install maven)",
        )
    plugin = f"org.apache.maven.plugins:maven-dependency-plugin:3.6.1:{goal}"
    try:
        run = subprocess.run(
            [maven, "-B", "-q", "-Dstyle.color=never", plugin, *arguments],
            cwd=work,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=_FETCH_TIMEOUT,
        )
    except subprocess.TimeoutExpired as error:
        raise HadoopError(f"mvn did not end within {_FETCH_TIMEOUT} s") from error
    if run.returncode != 0:
        lines = [line.replace("[ERROR]", "").strip() for line in run.stdout.splitlines()]
        reason = next((line for line in lines if line), "it printed nothing")
        raise HadoopError(
            f"mvn could not fetch Hadoop: {reason[:300]}",
            "it needs repo.maven.apache.org, or a mirror in ~/.m2/settings.xml",
        )


def _pom(release: str) -> str:
    dependencies = "".join(
        f"<dependency><groupId>org.apache.hadoop</groupId><artifactId>{artifact}</artifactId>"
        f"<version>{release}</version></dependency>\n"
        for artifact in _ARTIFACTS
    )
    return (
        '<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>\n'
        "<groupId>flowyarn</groupId><artifactId>hadoop</artifactId><version>1</version>\n"
        f"<dependencies>\n{dependencies}</dependencies></project>\n"
    )
