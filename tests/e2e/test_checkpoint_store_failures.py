"""Runs the fault injection tests of the checkpoint store on a real HDFS."""

from __future__ import annotations

import pytest
from checkpoint_failures import *  # noqa: F403

pytestmark = pytest.mark.extended
