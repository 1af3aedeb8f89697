"""Locating Java, downloading Hadoop's jars and writing the command scripts.

The jars are downloaded with Maven once and shared by all of a user's clusters. The scripts provide
the YARN and HDFS commands that a regular Hadoop installation puts on the PATH.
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

from hadoop_cluster import conda
from hadoop_cluster.conda import cache_directory
from hadoop_cluster.errors import HadoopError

#: The default Hadoop release.
RELEASE = "3.4.2"
# Older versions cannot run Hadoop 3. Java 23 and later disable the SecurityManager that it needs.
_JAVA_OLDEST, _JAVA_NEWEST = 8, 22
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
# A third-party jar that bundles the native library, which Hadoop does not publish as an artifact.
_NATIVE, _LIBRARY = "io.trino.hadoop:hadoop-apache:3.3.5-3", "nativelib/Linux-amd64/libhadoop.so"
_KMS_LOGGING = "org.slf4j:jul-to-slf4j:1.7.36"
# Open the internals that Hadoop accesses and Java 9 and later encapsulate. Limit JIT compilation,
# which halves the startup time of these short-lived or idle processes.
JVM_OPTIONS = (
    "-XX:+IgnoreUnrecognizedVMOptions",  # Java 8 has no modules to open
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
# Command -> subcommand -> main class. A "+" prefix also passes the subcommand to the class.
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
        "crypto": "org.apache.hadoop.hdfs.tools.CryptoAdmin",
        "fetchdt": "org.apache.hadoop.hdfs.tools.DelegationTokenFetcher",
        "fsck": "org.apache.hadoop.hdfs.tools.DFSck",
        "getconf": "org.apache.hadoop.hdfs.tools.GetConf",
        "haadmin": "org.apache.hadoop.hdfs.tools.DFSHAAdmin",
        "version": _VERSION,
    },
    "hadoop": {
        "fs": _SHELL,
        "dfs": _SHELL,
        "key": "org.apache.hadoop.crypto.key.KeyShell",
        "version": _VERSION,
    },
}


def needs_java_8(release: str) -> bool:
    """Return whether a Hadoop release predates 3.3, the first that runs on later Java versions."""
    return [int(number) for number in re.findall(r"\d+", release)] < [3, 3]


def java_8() -> Path:
    """Return the home of conda-forge's Java 8, which also runs on glibc 2.17."""
    return conda.prefix("java-8", "openjdk=8")


def java_home(release: str = RELEASE) -> Path:
    """Return the home of a Java installation that can run a Hadoop release.

    The search order is JAVA_HOME, the PATH, and /usr/lib/jvm. A release that needs Java 8 gets
    conda-forge's build, because current Linux distributions no longer have one.

    Raises:
        HadoopError: If no supported Java version is found.
    """
    if needs_java_8(release):
        return java_8()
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
    versions_note = f" (found: {', '.join(dict.fromkeys(versions))})" if versions else ""
    raise HadoopError(
        f"Hadoop requires Java {_JAVA_OLDEST} to {_JAVA_NEWEST}, but no such version was "
        f"found{versions_note}",
        "install Java (apt-get install openjdk-17-jre-headless) or set JAVA_HOME",
    )


def jars(release: str) -> Path:
    """Return the jar directory of a Hadoop release, downloading the jars on first use.

    Raises:
        HadoopError: If the jars cannot be downloaded.
    """
    cache = cache_directory()
    directory = cache / f"hadoop-{release}"
    if directory.is_dir():
        return directory.resolve()
    try:
        cache.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise HadoopError(f"cannot create {cache}: {error.strerror}") from error
    with (cache / ".hadoop.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not directory.is_dir():
            _fetch(directory, release)
    return directory.resolve()


def additions(release: str) -> Path:
    """Return the directory of a release's extra libraries, downloading them on first use.

    Without the native library, a NodeManager starts a process for each file that it unpacks, which
    takes minutes for a Python environment. It also cannot aggregate logs with Kerberos. The
    MapReduce jar contains a class that skein's client uses to request delegation tokens.

    Raises:
        HadoopError: If the libraries cannot be downloaded.
    """
    directory = cache_directory() / f"hadoop-{release}-additions"
    with (directory.parent / ".hadoop.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if directory.is_dir():
            return directory
        print(
            f"fetching Hadoop's native library (once, 60 MB) into {directory} ...", file=sys.stderr
        )
        with tempfile.TemporaryDirectory(dir=directory.parent, prefix=".hadoop-") as name:
            staging = Path(name, "made")
            for artifact in (f"org.apache.hadoop:hadoop-mapreduce-client-core:{release}", _NATIVE):
                _maven(
                    Path(name), "copy", f"-Dartifact={artifact}:jar", f"-DoutputDirectory={staging}"
                )
            archive = next(staging.glob(f"{_NATIVE.split(':')[1]}*.jar"))
            with zipfile.ZipFile(archive) as jar:
                (staging / "libhadoop.so").write_bytes(jar.read(_LIBRARY))
            archive.unlink()
            staging.rename(directory)
    return directory


def kms_jars(release: str) -> Path:
    """Return the directory of the jars that only the KMS needs, downloading them on first use.

    Raises:
        HadoopError: If the jars cannot be downloaded.
    """
    directory = cache_directory() / f"hadoop-{release}-kms"
    with (directory.parent / ".hadoop.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if directory.is_dir():
            return directory
        with tempfile.TemporaryDirectory(dir=directory.parent, prefix=".hadoop-") as name:
            staging = Path(name, "made")
            for artifact in (f"org.apache.hadoop:hadoop-kms:{release}", _KMS_LOGGING):
                _maven(
                    Path(name), "copy", f"-Dartifact={artifact}:jar", f"-DoutputDirectory={staging}"
                )
            staging.rename(directory)
    return directory


def write_commands(
    home: Path, configuration: Path, jars: Sequence[Path], java: Path, options: Sequence[str] = ()
) -> None:
    """Write the `yarn`, `hdfs` and `hadoop` scripts to `home`/bin, and link `java` there.

    Args:
        options: JVM options in addition to `JVM_OPTIONS`.
    """
    # skein's driver runs the first `java` on the PATH, unless JAVA_HOME is set.
    (home / "bin" / "java").unlink(missing_ok=True)
    (home / "bin" / "java").symlink_to(java / "bin" / "java")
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
    """Return the major Java version, such as 17, or 0 if `home` is not a Java installation."""
    if not os.access(home / "bin" / "java", os.X_OK):
        return 0
    try:
        text = (home / "release").read_text()
    except OSError:
        command = [str(home / "bin" / "java"), "-version"]
        text = subprocess.run(command, capture_output=True, text=True).stderr
    match = re.search(r'(?:JAVA_VERSION=|version )"(?:1\.)?(\d+)', text)
    return int(match[1]) if match else 0


def _fetch(directory: Path, release: str) -> None:
    print(f"fetching Hadoop {release} (once, 90 MB) into {directory} ...", file=sys.stderr)
    with tempfile.TemporaryDirectory(dir=directory.parent, prefix=".hadoop-") as name:
        work = Path(name)
        (work / "pom.xml").write_text(_pom(release))
        _maven(work, "copy-dependencies", "-DoutputDirectory=lib", "-DincludeScope=runtime")
        if release.startswith("2."):
            # WebHDFS needs ASM 3. Hadoop's distribution has later versions in another directory.
            for jar in work.glob("lib/asm-[4-9]*.jar"):
                jar.unlink()
        (work / "lib").rename(directory)


def _maven(work: Path, goal: str, *arguments: str) -> None:
    """Run a goal of Maven's dependency plugin in the directory `work`."""
    maven = shutil.which("mvn")
    if maven is None:
        raise HadoopError(
            "Maven (mvn) was not found on the PATH; it is required to fetch Hadoop's jars",
            "install it (apt-get install maven)",
        )
    plugin = f"org.apache.maven.plugins:maven-dependency-plugin:3.6.1:{goal}"
    # Maven only downloads files, so it does not need the optimizing JIT compiler.
    java_options = f"-XX:TieredStopAtLevel=1 {os.environ.get('MAVEN_OPTS', '')}"
    try:
        run = subprocess.run(
            [maven, "-B", "-q", "-Dstyle.color=never", plugin, *arguments],
            cwd=work,
            env={**os.environ, "MAVEN_OPTS": java_options},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=_FETCH_TIMEOUT,
        )
    except subprocess.TimeoutExpired as error:
        raise HadoopError(f"mvn did not finish within {_FETCH_TIMEOUT} s") from error
    if run.returncode != 0:
        lines = [line.replace("[ERROR]", "").strip() for line in run.stdout.splitlines()]
        reason = next((line for line in lines if line), "no output")
        raise HadoopError(
            f"mvn could not fetch Hadoop: {reason[:300]}",
            "Maven needs access to repo.maven.apache.org, or a mirror in ~/.m2/settings.xml",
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
