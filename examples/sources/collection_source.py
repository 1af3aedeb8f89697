"""Create a stream from an in-memory collection."""

from flowyarn.common import Row, Types
from flowyarn.datastream import StreamExecutionEnvironment


def main():
    env = StreamExecutionEnvironment.get_execution_environment()

    # Records can be arbitrary Python objects.
    env.from_collection([("sensor_1", 35.8), ("sensor_6", 15.4)]).print()

    # Records with a declared type are validated here and transferred in columnar format.
    readings = Types.ROW_NAMED(
        ["id", "timestamp", "temperature"], [Types.STRING(), Types.LONG(), Types.DOUBLE()]
    )
    env.from_collection(
        [Row("sensor_7", 1547718202000, 6.7), Row("sensor_10", 1547718205000, 38.1)],
        type_info=readings,
    ).print()

    env.execute("collection source")


if __name__ == "__main__":
    main()
