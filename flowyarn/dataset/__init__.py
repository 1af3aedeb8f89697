"""Flink's legacy DataSet API, implemented as a thin layer over the DataStream API.

A DataSet is a bounded DataStream that runs in BATCH mode and emits only final results.
"""

from flowyarn.dataset.data_set import DataSet, GroupedDataSet, JoinedDataSets
from flowyarn.dataset.execution_environment import ExecutionEnvironment

__all__ = ["DataSet", "ExecutionEnvironment", "GroupedDataSet", "JoinedDataSets"]
