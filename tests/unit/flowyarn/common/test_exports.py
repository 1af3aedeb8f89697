import json
import subprocess
import sys

import pytest


@pytest.mark.slow
def test_common_exports_do_not_import_heavy_dependencies():
    program = (
        "import json, sys\nfrom flowyarn.common import *\n"
        "print(json.dumps([m for m in ('pyarrow', 'numpy', 'yaml', 'grpc', 'cloudpickle', 'click')"
        " if m in sys.modules]))"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert json.loads(done.stdout) == []
