"""Runs spending.py on PyFlink repeatedly in one JVM, with the protocol of Production.java."""

import json
import os
import sys
from contextlib import suppress

import cloudpickle
import spending

# The interpreters that PyFlink embeds in the JVM cannot import the module.
cloudpickle.register_pickle_by_value(spending)
# The JVM inherits standard output, which must contain only replies.
replies = os.fdopen(os.dup(1), "w")
os.dup2(2, 1)

job = None
for line in sys.stdin:
    request, reply = json.loads(line), {}
    try:
        if request is None:
            job.cancel().result()
            with suppress(Exception):
                job.get_job_execution_result().result()
        else:
            job = spending.define_job(request).execute_async("spending")
            if request["is_bounded"]:
                job.get_job_execution_result().result()
    except Exception as error:
        reply["error"] = str(error)
    print(json.dumps(reply), file=replies, flush=True)
