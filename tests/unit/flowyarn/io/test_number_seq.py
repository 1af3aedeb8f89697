import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.io.number_seq import NumberSequenceSource


@pytest.mark.parametrize("parallelism", [1, 2, 3, 7])
@pytest.mark.parametrize("start,end", [(0, 9), (-5, 5), (3, 3), (4, 3), (2**62, 2**62 + 3)])
def test_splits_emit_each_number_once(drive, start, end, parallelism):
    driver = drive(NumberSequenceSource(start, end), parallelism)
    splits = driver.splits()
    assert len(splits) <= parallelism
    numbers = [number for split in splits for number in driver.read([split], max_rows=2)]
    assert numbers == list(range(start, end + 1))


@pytest.mark.parametrize("columns", [False, True])
@pytest.mark.parametrize("restore", [1, 3])
def test_reader_resumes_after_restore_between_batches(read_all, columns, restore):
    source = NumberSequenceSource(0, 4_999)
    numbers = read_all(source, columns=columns, max_rows=100, restore_after=restore)
    assert numbers == list(range(5_000))


def test_reader_emits_columnar_batches_on_request(drive, monkeypatch):
    driver = drive(NumberSequenceSource(0, 99_999), columns=True)
    driver.output_type = Types.LONG()
    batches = []
    assert len(driver.read(driver.splits(), batches=batches)) == 100_000
    assert all(batch.has_columns for batch in batches)
    assert len(batches) == 2


def test_produced_type_is_long():
    assert NumberSequenceSource(0, 1).get_produced_type() == Types.LONG()
