# flowyarn's configuration. Keys are spelled as Flink's, flat (`a.b: 1`) or nested; what stands here
# lies over the defaults, `-D key=value` and the program lie over what stands here.
# All options: docs/reference/configuration.md

# ---- Where the cluster is --------------------------------------------------------------------

# Host and port at which TaskManagers and clients reach the JobManager.
jobmanager.rpc.address: localhost
jobmanager.rpc.port: 6123

# Addresses at which the processes listen. Everything stays on this machine until they are opened:
# 0.0.0.0 listens on all of its addresses, encrypted. All machines of the cluster then need a copy of
# its secret (~/.flowyarn/secret); see docs/guides/security.md.
jobmanager.bind-host: 127.0.0.1
taskmanager.bind-host: 127.0.0.1

# Host under which other TaskManagers reach this one; found out when not set.
# taskmanager.host: worker-1

# Where the JobManager keeps its jobs: one that is started after it goes on with them. Not set, each
# cluster has a directory in ~/.flowyarn/jobs.
# high-availability.storageDir: /var/lib/flowyarn

# ---- What a cluster has ----------------------------------------------------------------------

# Slots of a TaskManager: each is a process and runs one subtask of each operator of a job. When not
# set, as many as the machine has cores; on YARN 1.
# taskmanager.numberOfTaskSlots: 4

# Memory of a TaskManager with all its slots. When not set it is not limited; on YARN and Kubernetes it is
# 384 MB for each slot and 256 beside them, 1728 at least.
# taskmanager.memory.process.size: 1728m

# ---- What a job gets when it does not say ----------------------------------------------------

parallelism.default: 1

# How long a record waits at most for its batch to fill, when its task is busy.
# execution.buffer-timeout.interval: 100 ms

# How long a job waits for free slots before it fails.
# slot.request.timeout: 5 min

# ---- REST and dashboard ----------------------------------------------------------------------

# Where clients reach REST (jobmanager.rpc.address when not set), and where it listens.
# rest.address: localhost
rest.port: 8081
rest.bind-address: 127.0.0.1

# Whether the dashboard offers to cancel jobs.
# web.cancel.enable: true

# ---- Directories ---------------------------------------------------------------------------------

# Temporary files; the system's directory when not set.
# io.tmp.dirs: /tmp

# Logs of the processes; `log` beside the installation when not set.
# env.log.dir: /var/log/flowyarn
