"""Run json_window.py in PyFlink's thread mode, with only its imports changed."""

import runpy
import sys
import tempfile
from pathlib import Path

from pyflink.common import Configuration
from pyflink.datastream import StreamExecutionEnvironment

environment = StreamExecutionEnvironment.get_execution_environment
in_threads = Configuration().set_string("python.execution-mode", "thread")
StreamExecutionEnvironment.get_execution_environment = lambda: environment(in_threads)

program = Path(__file__).parents[1] / "json_window.py"
with tempfile.TemporaryDirectory() as directory:
    ported = Path(directory, program.name)
    ported.write_text(program.read_text().replace("from flowyarn.", "from pyflink."))
    sys.argv[0] = str(ported)
    runpy.run_path(str(ported), run_name="__main__")
