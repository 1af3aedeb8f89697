# Logging configuration of the cluster processes, in the format of Python's
# logging.config.dictConfig. `env.log.level` sets the root level unless this file sets it. Each
# process fills in the placeholders in braces.
version: 1
disable_existing_loggers: false
formatters:
  line:
    format: "%(asctime)s %(levelname)-5s %(name)-48s - %(message)s"
handlers:
  file:
    # Creates log files that only their owner can access.
    class: flowyarn_engine.taskmanager.diagnostics.log_handlers.RotatingFileHandler
    filename: "{log_file}"
    formatter: line
    maxBytes: 104857600
    backupCount: "{log_max}"  # env.log.max
    encoding: utf-8
  console:
    class: logging.StreamHandler
    formatter: line
root:
  handlers: [file]
loggers:
  # Do not log every HTTP request.
  uvicorn.access:
    level: WARNING
  asyncio:
    level: WARNING
