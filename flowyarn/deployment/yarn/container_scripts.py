"""The shell code of YARN containers that reports why a container failed to start.

Python may be unable to run on the node, so the shell collects the end of the logs and checks the
node. The report needs neither log aggregation nor access to a NodeManager's web server:

- The JobManager's container writes it to standard error, which YARN adds to the application's
  diagnostics.
- skein discards the diagnostics of other containers. A TaskManager's container therefore writes the
  report to the application's directory with Hadoop's Java client, and the JobManager reads it.
"""

from __future__ import annotations

import shlex
from typing import Final

from flowyarn.deployment.yarn.skein_patch import LOOPBACK, PATCH_FILE
from flowyarn.hadoop.container_failures import FAILED_START_SUFFIX, OUTPUT_PREFIX
from flowyarn.system.c_locale import C_LOCALE_VARIABLE

#: The file in the JobManager's container that holds the script from `master_profile`.
PROFILE_FILE: Final = ".flowyarn-master.sh"
#: The environment variable with Hadoop's class path on a TaskManager's node.
CLASS_PATH_VARIABLE: Final = "FLOW_HADOOP_CLASSPATH"

_FAILED_FILE: Final = ".jobmanager-failed"
#: The local copy of a TaskManager's report. If `-put` read standard input instead, it would
#: recreate the deleted directory of an application that has just ended.
_REPORT_FILE: Final = "failed-start.txt"
_READY_FILE: Final = ".taskmanager-ready"

# YARN retains 4,096 bytes of standard error, so Java stack frames are dropped here.
_FUNCTIONS: Final = r"""
flow_logs() {
    local directories directory name
    IFS=, read -ra directories <<<"$LOG_DIRS"
    for name in "$@"; do
        for directory in "${directories[@]}"; do tail -n 500 "$directory/$name" 2>/dev/null; done
    done | grep -avE '^[[:space:]]+at |^[0-9/ :,-]+ INFO ' | tail -n 30 | cut -c 1-400 |
        tail -c 3000
}
flow_check_node() {
    local machine
    machine=$(uname -m)
    [ "$machine" = x86_64 ] || echo "node $NM_HOST has the architecture $machine"
    if touch .probe && chmod +x .probe && [ ! -x .probe ]; then
        echo "${PWD%%/usercache/*} on node $NM_HOST is mounted noexec"
    fi 2>/dev/null
}
"""

# Without libcrypt.so.1, skein reports only "SslProvider: OPENSSL". YARN ignores the standard error
# of a container that exits with 137 or 143, which are the codes of its own kills.
_ON_EXIT: Final = f"""
flow_on_exit() {{
    local code=$?
    if [ -e {_FAILED_FILE} ]; then
        {{
            flow_logs application.driver.log jobmanager.err
            flow_check_node
            cat {_FAILED_FILE}
        }} | sed 's/^/{OUTPUT_PREFIX}/' >&2
        exit 1
    fi
    case $code in 0 | 137 | 143) return ;; esac
    {{
        flow_logs application.master.log
        flow_check_node
        if LD_PRELOAD=libcrypt.so.1 "$BASH" -c : 2>&1 | grep -q libcrypt; then
            echo "node $NM_HOST cannot load libcrypt.so.1"
        fi
        echo "the ApplicationMaster's JVM on $NM_HOST ended with exit code $code"
    }} | sed 's/^/{OUTPUT_PREFIX}/' >&2
}}
trap flow_on_exit EXIT
"""

# A small JVM, because the container's memory limits still apply.
_JAVA_OPTIONS: Final = (
    "-Xmx64m -XX:CompressedClassSpaceSize=48m -XX:ReservedCodeCacheSize=32m "
    "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData"
)
_UPLOAD_TIMEOUT_S: Final = 60


def master_profile(user_profile: str | None) -> str:
    """Return the script that the shell of the JobManager's container reads before it starts Java.

    skein's driver hard-codes the container's command, so the script is passed in `BASH_ENV`.

    Args:
        user_profile: The value of `BASH_ENV` that the user has configured, if any.
    """
    start = "unset BASH_ENV\n"
    if user_profile:
        # Expand $NAME and {{NAME}}, as a NodeManager does in the value of a variable.
        path = user_profile.replace("{{", "${").replace("}}", "}")
        start = f'BASH_ENV="{path}"\n. "$BASH_ENV"\n'
    return f'{start}CLASSPATH="{PATCH_FILE}:$CLASSPATH"\n{_FUNCTIONS}{_ON_EXIT}'


def master_script(command: str) -> str:
    """Return the script with which the ApplicationMaster runs the JobManager's supervisor."""
    # The script's parent is the ApplicationMaster's JVM. When the script exits, the JVM ends the
    # whole application and reports only the exit code. Kill the JVM instead, so that YARN reads the
    # report and can start another attempt on another node.
    return f"""SKEIN_APPMASTER_ADDRESS="{LOOPBACK}:${{SKEIN_APPMASTER_ADDRESS##*:}}"
{command}
code=$?
if [ "$code" -ne 0 ]; then
    echo "Python on $NM_HOST ended with exit code $code" >{_FAILED_FILE}
    kill -9 "$PPID"
fi
exit "$code"
"""


def task_manager_script(command: str, base_url: str) -> str:
    """Return the script that runs a TaskManager, and uploads a report if its start fails.

    Args:
        command: The TaskManager's command line.
        base_url: The URL of the user's `.flowyarn/` directory.
    """
    report_url = f'{shlex.quote(base_url)}"/$SKEIN_APPLICATION_ID/$FLOW_TM_ID{FAILED_START_SUFFIX}"'
    # Standard error is redirected because the shell would overwrite the start of taskmanager.log.
    # In the C locale, Java would corrupt a URL with non-ASCII characters.
    return f"""{_FUNCTIONS}
(umask 027 && : >>"${{LOG_DIRS%%,*}}/taskmanager.err")
exec 2>>"${{LOG_DIRS%%,*}}/taskmanager.err"
FLOW_READY_FILE="$PWD/{_READY_FILE}" {command}
code=$?
if [ "$code" -ne 0 ] && [ ! -e {_READY_FILE} ]; then
    unset JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS _JAVA_OPTIONS ${{{C_LOCALE_VARIABLE}:+LC_ALL}}
    {{ flow_logs taskmanager.err; flow_check_node; echo "exit code $code"; }} >{_REPORT_FILE}
    MALLOC_ARENA_MAX=1 timeout {_UPLOAD_TIMEOUT_S} "${{JAVA_HOME:+$JAVA_HOME/bin/}}java" \\
        {_JAVA_OPTIONS} -cp "${CLASS_PATH_VARIABLE}" \\
        org.apache.hadoop.fs.FsShell -put {_REPORT_FILE} {report_url} >/dev/null 2>&1
fi
exit "$code"
"""
