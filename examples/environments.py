"""Execution environments: choose where a job runs.

python examples/environments.py                                    embedded, auto-detected
python examples/environments.py --mode local --parallelism 2       embedded, parallelism 2
python examples/environments.py --mode remote --host localhost --port 8081   a running cluster
"""

from pathlib import Path

from flowyarn.common import ParameterTool
from flowyarn.datastream import StreamExecutionEnvironment

HERE = Path(__file__).parent


def environment(parameters):
    mode = parameters.get("mode", "context")
    if mode == "local":
        # Always runs in this process, regardless of how the program was started.
        return StreamExecutionEnvironment.create_local_environment(
            parameters.get_int("parallelism", 2)
        )
    if mode == "remote":
        # Always runs on this cluster. Additional arguments are files that the tasks need.
        return StreamExecutionEnvironment.create_remote_environment(
            parameters.get("host", "localhost"), parameters.get_int("port", 8081)
        )
    # Recommended. The job runs in this process if the program is started directly, and on the
    # cluster if it is submitted with `flow run`.
    return StreamExecutionEnvironment.get_execution_environment()


def main():
    env = environment(ParameterTool.from_args())
    print("parallelism of the environment:", env.get_parallelism())
    lines = env.from_collection((HERE / "data" / "hello.txt").read_text().splitlines())
    lines.map(str.upper).print()
    result = env.execute("environments")
    print("took", result.get_net_runtime(), "ms")


if __name__ == "__main__":
    main()
