"""`flow apply`: reconcile the jobs of a cluster with a directory of job definitions."""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from flowyarn.cli.options import FlowCommand, allow_option, cluster_options
from flowyarn.cli.upgrades import require_session_cluster, timeout_option
from flowyarn.cli.yarn_options import application_options
from flowyarn.errors import FlowyarnError, StateError, UsageError
from flowyarn.system.read_only import EVERYTHING, with_absolute_paths
from flowyarn.tools.options import ClusterOptions, ProgramOptions, YarnOptions

if TYPE_CHECKING:
    from flowyarn.tools.apply.manifest import JobSpec, Manifest
    from flowyarn.tools.apply.plan import Change, DesiredJob, ObservedJob
    from flowyarn.tools.apply.upgrades import Upgrades
    from flowyarn.tools.launch import Submission


@click.command(
    "apply",
    cls=FlowCommand,
    examples={
        "Show the changes that deploy/jobs.yaml would cause": "flow apply --dry-run deploy/",
        "Deploy the jobs and stop the jobs that were removed": "flow apply --prune deploy/",
    },
)
@click.argument("directory", type=click.Path(exists=True, path_type=Path))
@click.option("--dry-run", is_flag=True, help="Show the changes without making them.")
@click.option(
    "--rehearse",
    is_flag=True,
    help="Run the old and new code of each changed job with sinks disabled, as `flow rehearse` "
    "does, and show the output rows that differ. No running job is changed.",
)
@click.option(
    "--prune",
    is_flag=True,
    help="Stop the jobs that were removed from jobs.yaml, with a savepoint.",
)
@click.option(
    "--allowChangedFilters",
    "allow_changed_filters",
    is_flag=True,
    help="Upgrade SQL jobs whose filters have changed. Their state still reflects the old filters.",
)
@allow_option
@timeout_option
@cluster_options
@application_options
def apply(
    directory: Path,
    dry_run: bool,
    rehearse: bool,
    prune: bool,
    allow_changed_filters: bool,
    allowed: tuple[str, ...],
    timeout_s: int,
    cluster: ClusterOptions,
    yarn: YarnOptions,
) -> int:
    """Deploys the jobs that a jobs.yaml file declares.

    The command compares the jobs that DIRECTORY/jobs.yaml declares with the jobs on the cluster.
    New jobs are started, and unchanged jobs keep running. A job whose code or settings changed is
    stopped with a savepoint and restarted from that savepoint with the changes. If the changed job
    fails to start, its previous version is restarted.
    """
    from msgspec.structs import replace as replace_fields

    from flowyarn.system.error_text import describe as describe_error
    from flowyarn.system.standard_streams import print_to_stderr
    from flowyarn.tools.apply.discovery import describe, discover_jobs
    from flowyarn.tools.apply.manifest import read_manifest
    from flowyarn.tools.apply.plan import Action, decide
    from flowyarn.tools.apply.upgrades import Upgrades
    from flowyarn.tools.targets import cluster_client

    if allowed and not (dry_run or rehearse):
        raise UsageError("--allow needs --dry-run or --rehearse")
    allowed = with_absolute_paths(allowed)  # programs run in the directory of jobs.yaml
    manifest = read_manifest(directory)
    if allow_changed_filters:
        jobs = [replace_fields(spec, allow_changed_filters=True) for spec in manifest.jobs]
        manifest = replace_fields(manifest, jobs=tuple(jobs))
    if not (cluster.target or cluster.jobmanager or cluster.executor or yarn.application_id):
        cluster = replace(cluster, target=manifest.target)
    require_session_cluster(cluster, yarn, "`flow apply`")
    if config_dir := cluster.config_dir or os.environ.get("FLOW_CONF_DIR"):
        # The jobs' programs run in the directory that contains jobs.yaml. A relative `config_dir`
        # would resolve to the wrong path there.
        cluster = replace(cluster, config_dir=os.path.abspath(config_dir))
    rest = cluster_client(cluster, yarn, read_only=dry_run)
    upgrades = Upgrades(rest, timeout_s=timeout_s, report=click.echo)
    with contextlib.chdir(manifest.directory), tempfile.TemporaryDirectory() as scratch:
        # Build the jobs in read-only mode first, to compare them with the deployed jobs. This build
        # never executes DDL, even with all exemptions, so the tables of unchanged jobs are not
        # modified.
        exempt = allowed if dry_run or rehearse else (EVERYTHING,)
        built = _build_all(manifest, manifest.jobs, cluster, yarn, Path(scratch, "plan"), exempt)
        observed = list(discover_jobs(rest, manifest.name))
        observed += _from_earlier_applications(manifest, observed, cluster, yarn)
        changes = decide([desired for desired, _ in built.values()], observed, prune=prune)
        click.echo("\n".join(describe(changes)))
        rejected = set()
        for change in changes:
            try:
                _check_state(upgrades, change, built)
            except StateError as error:
                rejected.add(change.name)
                error.message = f"{change.name}: {error.message}"
                print_to_stderr(describe_error(error, verbose=cluster.verbose))
        if dry_run:
            return 1 if rejected else 0
        if rehearse:
            specs = {name: desired.spec for name, (desired, _) in built.items()}
            return _rehearse(changes, specs, cluster, yarn, allowed)
        changes = [change for change in changes if change.name not in rejected]
        names = {change.name for change in changes if change.action is not Action.KEEP}
        changed = [spec for spec in manifest.jobs if spec.name in names]
        built = _build_all(manifest, changed, cluster, yarn, Path(scratch, "run"), None)
        failed = len(rejected)
        for change in changes:
            if change.action is Action.KEEP:
                continue
            try:
                _apply_change(upgrades, change, built)
            except FlowyarnError as error:
                failed += 1
                error.message = f"{change.name}: {error.message}"
                print_to_stderr(describe_error(error, verbose=cluster.verbose))
    return 1 if failed else 0


def _check_state(
    upgrades: Upgrades, change: Change, built: Mapping[str, tuple[DesiredJob, Submission]]
) -> None:
    """List the state that a change to a SQL job keeps, adds and drops.

    Raises:
        StateError: If the match is ambiguous, or the job definition does not allow the change.
    """
    from flowyarn.tools.apply.manifest import STATELESS
    from flowyarn.tools.apply.plan import Action
    from flowyarn_engine.entrypoint.savepoint_content import has_sql, preview_restore

    if change.action not in (Action.START, Action.UPGRADE):
        return
    desired, submission = built[change.name]
    if not has_sql(submission.graph):
        return
    match = None
    if change.restore_path:
        match = preview_restore(submission.graph, change.restore_path)
    elif change.job is not None and desired.spec.upgrade_mode != STATELESS:
        match = upgrades.preview(submission, change.job.job_id)
    if match is None:
        return
    click.echo(match.listing(f"\nState of {change.name}:"))
    match.check(submission.graph)


def _from_earlier_applications(
    manifest: Manifest, observed: Sequence[ObservedJob], cluster: ClusterOptions, yarn: YarnOptions
) -> list[ObservedJob]:
    """Look up jobs from jobs.yaml that last ran in a different YARN application.

    For each job definition that is not running in the target cluster, return its most recent job if
    another application ran it. A job that was lost with its application is omitted if it has no
    state or is configured to be ignored. The list is empty if the target is not on YARN.
    """
    from msgspec.structs import replace as replace_fields

    from flowyarn.tools.apply.discovery import recorded_jobs
    from flowyarn.tools.targets import yarn_cluster

    session = yarn_cluster(cluster, yarn)
    if session is None:
        return []
    names = {job.name for job in observed if not job.status.is_terminal_state()}
    specs = [
        replace_fields(spec, configuration={**spec.configuration, **cluster.properties})
        for spec in manifest.jobs
        if spec.name not in names
    ]
    return list(recorded_jobs(session, manifest.name, specs))


def _build_all(
    manifest: Manifest,
    specs: Sequence[JobSpec],
    cluster: ClusterOptions,
    yarn: YarnOptions,
    scratch: Path,
    allowed: Sequence[str] | None,
) -> dict[str, tuple[DesiredJob, Submission]]:
    """Run the program of each job definition in `specs` to build its job.

    If `allowed` is None, the programs run normally. Otherwise they run in read-only mode, which
    blocks changes to external systems other than the targets in `allowed`.
    """
    scratch.mkdir()
    built = {}
    for number, spec in enumerate(specs):
        path = scratch / f"{number}.zip"
        try:
            built[spec.name] = _build(manifest, spec, cluster, yarn, path, allowed)
        except FlowyarnError as error:
            outcome = "no job was changed" if allowed is None else "nothing was changed"
            error.message = f"{spec.name}: {error.message}; {outcome}"
            raise
    return built


def _build(
    manifest: Manifest,
    spec: JobSpec,
    cluster: ClusterOptions,
    yarn: YarnOptions,
    path: Path,
    allowed: Sequence[str] | None,
) -> tuple[DesiredJob, Submission]:
    import msgspec

    from flowyarn.tools.apply.discovery import tag_job
    from flowyarn.tools.apply.plan import DesiredJob
    from flowyarn.tools.apply.versions import version_of
    from flowyarn.tools.launch import build_submission
    from flowyarn_engine.graph.job_graph_pb2 import ON_ANY_INPUT, ON_NO_INPUT

    # `-D` options apply to every job, as if they were set in the jobs.yaml manifest.
    configuration = {**spec.configuration, **cluster.properties}
    spec = msgspec.structs.replace(spec, configuration=configuration)
    options = {"pipeline.name": spec.name, **configuration}
    cluster = replace(cluster, properties=options)
    submission = build_submission(_program_of(spec), cluster, yarn, path, allowed)
    version = version_of(spec, Path(os.curdir), submission.graph)
    tag_job(submission.graph, manifest.name, spec, version)
    graph = submission.graph
    graph.allow_non_restored_state = spec.allow_non_restored_state
    # The command often runs unattended, so even a change that `flow run` accepts needs consent.
    is_allowed = spec.allow_changed_filters or graph.changed_filters == ON_ANY_INPUT
    graph.changed_filters = ON_ANY_INPUT if is_allowed else ON_NO_INPUT
    return DesiredJob(spec, version), submission


def _program_of(spec: JobSpec) -> ProgramOptions:
    """Convert a job definition from jobs.yaml to the program options of `flow run`."""
    return ProgramOptions(
        program=spec.program or None,
        arguments=spec.args,
        first_arguments=(),
        entry=spec.entry_class,
        python=None,
        module=spec.py_module,
        python_files=spec.py_files,
        archives=spec.py_archives,
        requirements=spec.py_requirements,
        executable=None,
        client_executable=None,
        python_path=None,
        parallelism=spec.parallelism,
    )


def _rehearse(
    changes: Sequence[Change],
    specs: Mapping[str, JobSpec],
    cluster: ClusterOptions,
    yarn: YarnOptions,
    allowed: Sequence[str],
) -> int:
    """Compare the output of the old and new version of each job that would be upgraded.

    Each comparison is a rehearsal (a dry run with sinks disabled). Return 1 if any rows differ,
    otherwise 0.
    """
    from flowyarn.cli.rehearse import rehearse_program
    from flowyarn.tools.apply.plan import Action

    differ = 0
    for change in changes:
        if change.action is Action.UPGRADE:
            assert change.job is not None, "an upgrade has a running job"
            click.echo(f"\n{change.name}:")
            spec = specs[change.name]
            properties = dict(spec.configuration)
            if spec.allow_changed_filters:
                properties["execution.state-recovery.allow-changed-filters"] = "true"
            options = replace(cluster, properties=properties)
            differ |= rehearse_program(
                _program_of(spec), options, yarn, change.job.job_id, allowed=allowed
            )
    return differ


def _apply_change(
    upgrades: Upgrades, change: Change, built: dict[str, tuple[DesiredJob, Submission]]
) -> None:
    from flowyarn.tools.apply.manifest import STATELESS
    from flowyarn.tools.apply.plan import Action

    if change.action is Action.STOP:
        assert change.job is not None, "a stop has a running job"
        upgrades.stop(change.name, change.job.job_id)
        return
    desired, submission = built[change.name]
    if change.action is Action.START:
        upgrades.start(change.name, submission, change.restore_path)
    else:
        assert change.job is not None, "an upgrade has a running job"
        stateless = desired.spec.upgrade_mode == STATELESS
        upgrades.upgrade(change.name, submission, change.job.job_id, stateless=stateless)
