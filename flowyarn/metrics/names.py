"""Names of metrics that several operators report, and that the JobManager's diagnosis reads."""

from typing import Final

#: Counts the records that an operator drops because event time has passed them; Flink's name.
LATE_RECORDS: Final = "numLateRecordsDropped"
