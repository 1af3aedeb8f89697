# How the processes log (Python's logging, dictConfig). `env.log.level` sets the root's level where
# none stands here. The placeholders in braces are filled in by the process.
version: 1
disable_existing_loggers: false
formatters:
  line:
    format: "%(asctime)s %(levelname)-5s %(name)-48s - %(message)s"
handlers:
  file:
    class: flowyarn_engine.taskmanager.diagnostics.log_handlers.RotatingFileHandler  # for its owner alone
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
  # One line a request is too much.
  uvicorn.access:
    level: WARNING
  asyncio:
    level: WARNING
