from tests.unit.flowyarn.cli.conftest import cluster, job_manager, nothing_else  # noqa: F401
