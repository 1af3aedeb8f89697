import subprocess

from flowyarn.deployment.yarn.container_variables import (
    master_variables,
    python_variables,
    script_start,
)


def variables_of_job_manager(user: dict[str, str]) -> dict[str, str]:
    # A NodeManager expands placeholders, and appends to one variable.
    requested = master_variables(user).items()
    started = {name: value.replace("{{PWD}}", "/container") for name, value in requested}
    started["MALLOC_ARENA_MAX"] += ":4"
    command = ["/bin/sh", "-c", script_start(user, is_master=True) + "/usr/bin/env"]
    output = subprocess.check_output(command, env=started, text=True)
    return dict(line.split("=", 1) for line in output.splitlines())


def test_options_of_skeins_jvm_do_not_reach_user_code() -> None:
    variables = variables_of_job_manager({})
    assert not variables.keys() & {"JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "GLIBC_TUNABLES"}
    assert variables["MALLOC_ARENA_MAX"] == "1"


def test_user_variables_take_precedence() -> None:
    user = {
        "JAVA_TOOL_OPTIONS": "-XX:+UseG1GC -XX:ReservedCodeCacheSize=64m -Dname='a b'",
        "MALLOC_ARENA_MAX": "8",
        "OPENBLAS_NUM_THREADS": "3",
        "OMP_NUM_THREADS": "4",
    }
    assert variables_of_job_manager(user).items() >= user.items()
    options = master_variables(user)["JAVA_TOOL_OPTIONS"]
    assert options.endswith(f"{user['JAVA_TOOL_OPTIONS']} -Xrs") and "SerialGC" not in options
    assert python_variables({"OMP_NUM_THREADS": "4"})["OPENBLAS_NUM_THREADS"] == "4"


def test_references_in_user_variables_are_expanded() -> None:
    names = ("JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "GLIBC_TUNABLES")
    user = dict.fromkeys(names, "-Dfile={{PWD}}/*")
    variables = variables_of_job_manager(user)
    assert [variables[name] for name in names] == ["-Dfile=/container/*"] * 3
