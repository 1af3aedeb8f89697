"""What is said when a program imports something of PyFlink's that flowyarn does not have.

Python would say that there is no such module, and leave it open whether the name is wrong.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from typing import Final, NoReturn

_CONNECTORS: Final = "flowyarn.datastream.connectors."

#: Parts of the names of PyFlink's connectors that are missing here -> the systems they connect to.
#: They match modules and classes, since programs for PyFlink 1.15 and earlier import classes from
#: the package.
_ABSENT_CONNECTORS: Final = {
    "cassandra": "Cassandra",
    "kinesis": "Kinesis",
    "pulsar": "Pulsar",
    "rabbitmq": "RabbitMQ",
    "rmq": "RabbitMQ",
}

#: Patterns of full names, without `flowyarn.` in front -> what to write instead.
_INSTEAD: Final = {
    r"datastream\.connectors\.(?i:mongo).*": "MongoDB is in the package flowyarn-mongodb",
    r"datastream\.data_stream\._get_\w+_operator": "call map, flat_map or process of the stream",
    r"datastream\.functions\.Internal\w+": "a window function gets ProcessWindowFunction.Context",
    r"datastream\.window\.WindowOperationDescriptor": "call window(...) of a keyed stream",
    r"datastream\.window\.mod_inverse": "Python has pow(x, -1, modulus)",
    r"table\.(col|lit|call)": "import it from table.expressions",
    r"table\.catalog\.Catalog(BaseTable|Database|Function|Partition|PartitionSpec)": (
        "catalogs are read and changed in SQL, by SHOW, DESCRIBE, CREATE and ALTER"
    ),
    r"table\.descriptors\.Avro": "write CREATE TABLE with 'format' = 'avro'",
    r"table\.descriptors\.Elasticsearch": "write CREATE TABLE with 'connector' = 'elasticsearch-7'",
    r"table\.descriptors\.HBase": "flowyarn has no connector to HBase yet",
    r"table\.functions\.(Scalar|Table|Aggregate|TableAggregate)Function": "import it from table",
    r"table\.types\.UserDefinedType": "declare the ARRAY or ROW that such a value is stored as",
    r"table\.types\.[A-Z]\w+Type": "DataTypes makes all types, and `name` of one says which it is",
    r"table\.types\.\w*arrow\w+": "from_pandas and to_pandas convert types themselves",
    r"table\.types\._\w+java\w+": "there is no JVM: pass the DataType itself",
}


def _instead(name: str) -> str | None:
    own = name.removeprefix("flowyarn.")
    found = [advice for pattern, advice in _INSTEAD.items() if re.fullmatch(pattern, own)]
    return f"{name} is not there: {found[0]}" if found else None


def no_attribute(module: str, name: str) -> NoReturn:
    """Fail for a name that a module does not have; for its `__getattr__`.

    Raises:
        ImportError: PyFlink has it. `from ... import` would not show the text of an AttributeError.
        AttributeError: nothing is known of it.
    """
    why = _instead(f"{module}.{name}")
    if why is not None:
        raise ImportError(why)
    raise AttributeError(f"module {module!r} has no attribute {name!r}")


def explanation(name: str) -> str | None:
    """Why there is no module (or name of a package) `name`; None where nothing is known of it."""
    if name.startswith("flowyarn.") and (why := _instead(name)) is not None:
        return why
    if name.startswith(_CONNECTORS):
        wanted = name.removeprefix(_CONNECTORS).lower()
        peers = (peer for word, peer in _ABSENT_CONNECTORS.items() if word in wanted)
        return next((f"flowyarn has no connector to {peer} yet" for peer in peers), None)
    if name.startswith("flowyarn.table."):
        return (
            f"{name} is not there: of PyFlink's Table API flowyarn has the environments, tables, "
            "expressions, windows and functions, not what stands for Java's objects"
        )
    return None


class MissingFinder:
    """Asked for a module when nobody else has found it."""

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None = None, target: object = None) -> None:
        """Say what is known of it.

        Raises:
            ModuleNotFoundError: with an explanation.
        """
        why = explanation(name)
        if why is not None:
            # The exception gets no `name`: otherwise `from package import name` would replace it by
            # a general one.
            raise ModuleNotFoundError(why)


def explain_missing() -> None:
    """From now on, imports that fail for want of something of PyFlink's say so."""
    sys.meta_path.append(MissingFinder)
