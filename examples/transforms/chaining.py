"""Operator chaining and slot sharing groups.

Chained operators run sequentially in one task, without a data exchange between them. Run `flow info
examples/transforms/chaining.py` to print the plan.
"""

from flowyarn.datastream import StreamExecutionEnvironment


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    (
        env.from_collection([1, 2, 3])
        .map(lambda n: n + 1)
        .name("plus one")
        .uid("plus-one")  # a stable ID for the operator's state across job changes
        .map(lambda n: n * 2)
        .name("double")
        .start_new_chain()  # starts a new task at this operator
        .filter(lambda n: n > 4)
        .name("large")
        .disable_chaining()  # runs this operator in a separate task
        .map(str)
        .slot_sharing_group("separate")  # runs this operator in separate slots
        .print()
    )
    env.execute("chaining")


if __name__ == "__main__":
    main()
