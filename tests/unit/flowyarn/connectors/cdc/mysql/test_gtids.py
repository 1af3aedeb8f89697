"""Sets of GTIDs."""

from __future__ import annotations

import pytest

from flowyarn.connectors.cdc.mysql.gtids import GtidSet, MariaDbGtids
from flowyarn.errors import ConfigurationError

A = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
B = "93445ecc-fe19-11f1-a80a-02fc00000001"


@pytest.mark.parametrize(
    ("text", "added", "result"),
    [
        ("", (A, 1), f"{A}:1"),
        (f"{A}:1-5", (A, 6), f"{A}:1-6"),
        (f"{A}:1-5:9", (A, 7), f"{A}:1-5:7:9"),
        (f"{A}:1-5:7-9", (A, 6), f"{A}:1-9"),
        (f"{A}:1-5", (A, 3), f"{A}:1-5"),
        (f"{B}:1-5,\n{A}:1", (B, 6), f"{A}:1,{B}:1-6"),
    ],
)
def test_gtid_set_merges_added_transactions(text: str, added: tuple[str, int], result: str) -> None:
    gtids = GtidSet(text)
    before = GtidSet(text)
    gtids.add(*added)
    assert str(gtids) == result
    assert added in gtids and before <= gtids
    assert (gtids <= before) == (str(before) == result)
    assert str(GtidSet.decoded(gtids.encoded())) == result


def test_tagged_gtids_are_rejected() -> None:
    with pytest.raises(ConfigurationError, match="unsupported GTID format"):
        GtidSet(f"{A}:nightly:1-5")


def test_mariadb_gtids_track_last_transaction_per_domain() -> None:
    gtids = MariaDbGtids("0-1-10,2-1-7")
    gtids.add(2, 3, 8)
    gtids.add(10, 1, 1)
    assert str(gtids) == "0-1-10,2-3-8,10-1-1"
    assert MariaDbGtids("0-9-10") <= gtids
    assert not MariaDbGtids("0-1-11") <= gtids
    assert not MariaDbGtids("5-1-1") <= gtids
