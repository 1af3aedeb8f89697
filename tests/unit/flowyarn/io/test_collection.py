import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.io.collection import CollectionSource


@pytest.mark.parametrize("restore", [None, 1, 2])
@pytest.mark.parametrize("max_rows", [1, 3, 100])
@pytest.mark.parametrize("count", [0, 1, 7])
def test_elements_are_read_in_order(read_all, count, max_rows, restore):
    elements = [("x", i) for i in range(count)]
    source = CollectionSource(iter(elements))
    assert read_all(source, max_rows=max_rows, restore_after=restore) == elements


def test_collection_source_has_one_split_even_with_parallel_readers(drive):
    driver = drive(CollectionSource("abc"), parallelism=3)
    assert len(driver.splits()) == 1


def test_produced_type_is_declared_type_or_none():
    assert CollectionSource([1]).get_produced_type() is None
    assert CollectionSource([1], Types.INT()).get_produced_type() == Types.INT()
