"""SQL data types of the Table API, compatible with `pyflink.table.types`."""

from functools import partial
from typing import TYPE_CHECKING

from flowyarn.common.types import Row, RowKind
from flowyarn.missing_modules import no_attribute
from flowyarn.records.data_types import DataType, DataTypes, RowField, RowType

__all__ = ["DataType", "DataTypes", "Row", "RowField", "RowKind", "RowType"]

if not TYPE_CHECKING:
    __getattr__ = partial(no_attribute, __name__)
