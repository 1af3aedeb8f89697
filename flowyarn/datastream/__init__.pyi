"""Stub for editors and type checkers, with the names that `__init__.py` imports lazily."""

from flowyarn.datastream.async_data_stream import *
from flowyarn.datastream.checkpoint_config import *
from flowyarn.datastream.checkpoint_storage import *
from flowyarn.datastream.checkpointing_mode import *
from flowyarn.datastream.data_stream import *
from flowyarn.datastream.execution_mode import *
from flowyarn.datastream.externalized_checkpoint_retention import *
from flowyarn.datastream.functions import *
from flowyarn.datastream.output_tag import *
from flowyarn.datastream.slot_sharing_group import *
from flowyarn.datastream.state_backend import *
from flowyarn.datastream.stream_execution_environment import *
from flowyarn.datastream.time_characteristic import *
from flowyarn.datastream.time_domain import *
from flowyarn.datastream.timerservice import *
from flowyarn.datastream.window import *
