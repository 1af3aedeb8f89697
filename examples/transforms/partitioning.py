"""Partitioning: control how records are distributed to downstream subtasks."""

from flowyarn.datastream import StreamExecutionEnvironment


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    numbers = env.from_collection(list(range(8)))

    numbers.rebalance().print("rebalance").set_parallelism(2)  # round-robin
    numbers.shuffle().print("shuffle").set_parallelism(2)  # random
    numbers.broadcast().print("broadcast").set_parallelism(2)  # to every subtask
    numbers.key_by(lambda n: n % 3).print("key_by").set_parallelism(2)  # by key hash
    numbers.partition_custom(  # by a function of the key and the partition count
        lambda key, partitions: key % partitions, lambda n: n // 4
    ).print("custom").set_parallelism(2)

    env.execute("partitioning")


if __name__ == "__main__":
    main()
