"""Names of metrics that several operators report and that the JobManager reads."""

from typing import Final

#: The number of late records that an operator dropped. The name is the same as in Flink.
LATE_RECORDS: Final = "numLateRecordsDropped"
