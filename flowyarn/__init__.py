"""flowyarn: stateful stream processing for Python, from a laptop to a Hadoop cluster."""

from flowyarn.missing_modules import explain_missing
from flowyarn.version import __version__ as __version__

explain_missing()
