"""The overhead of the playbooks that maintain hosts, compared with version 0.19.0.

`lab` forces a rolling reboot of three lab hosts with two guests, with the collection of either
version and the daemons of this checkout. `scale` reboots 3 and 30 simulated hosts, whose daemons
have the fake backend. `bootstrap` repeats that playbook on a finished cluster.
"""

from __future__ import annotations

import asyncio
import json
import os
import statistics
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import structlog

from bench.ansible.timed_run import TimedRun, timed_run
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.model.errors import BlixardError
from blixard.model.replicated.members import MemberRole
from tests.collection.hosts import Hosts
from tests.collection.test_rolling_migration_live import REBOOT, Cluster
from tests.support.clusters.lab import Lab
from tests.support.programs.daemon import ROOT, scratch_directory
from tests.support.programs.released_versions import extract_version, has_commit
from tests.system.lab.moves.cluster import RELEASE, lab_environment

CASES = ("lab", "scale", "bootstrap")
ROLLING, BOOTSTRAP = "blixard.core.rolling_migration", "playbooks/bootstrap.yml"
RELEASED_COMMIT = "73b8a5c6"
OVERHEAD_RATIO_MAX, CPU_RATIO_MAX, SCALE_RATIO_MAX = 0.4, 0.5, 12
WORK_TASKS = (
    "Upgrade the packages",
    "Drain the node",
    "Reboot the host",
    "Activate the node and migrate its VMs back",
)
"""The other tasks are the overhead."""
FORCED = {"blixard_reboot_reason": "benchmark", "blixard_return": "all"}

Measured = tuple[dict[str, object], list[Target]]


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = CASES) -> Report:
    """Run the benchmark."""
    rounds = 1 if quick else 3
    measure: dict[str, Callable[[], Measured]] = {
        "lab": lambda: _compare_versions(rounds, progress),
        "scale": lambda: _compare_sizes(progress),
        "bootstrap": lambda: _repeat_bootstrap(rounds, progress),
    }
    try:
        measured = [measure[case]() for case in cases]
    except (AssertionError, OSError, BlixardError) as error:  # lab failures are AssertionErrors
        raise CannotMeasure(str(error)) from error
    return Report(
        name="rolling",
        runs=rounds,
        results={key: value for results, _ in measured for key, value in results.items()},
        targets=tuple(target for _, targets in measured for target in targets),
    )


def _overhead(run: TimedRun) -> float:
    return run.seconds - sum(run.task_seconds.get(name, 0) for name in WORK_TASKS)


def _summary(runs: Sequence[TimedRun]) -> dict[str, float]:
    return {
        "seconds": statistics.median(run.seconds for run in runs),
        "overhead_seconds": statistics.median(map(_overhead, runs)),
        "cpu_seconds": statistics.median(run.cpu_seconds for run in runs),
        "tasks": statistics.median(run.tasks for run in runs),
    }


def _slowest_tasks(run: TimedRun) -> dict[str, float]:
    return dict(Counter(run.task_seconds).most_common(8))


def _play(lab: Lab, playbook: str, collections: Path, variables: Mapping[str, str]) -> TimedRun:
    arguments = ("-i", "inventories/lab", "-e", json.dumps(variables), playbook)
    return timed_run(arguments, BLIXARD_LAB=lab.name, ANSIBLE_COLLECTIONS_PATH=str(collections))


def _compare_versions(rounds: int, progress: Progress) -> Measured:
    if not has_commit(RELEASED_COMMIT):
        raise CannotMeasure(f"the Git history lacks the commit {RELEASED_COMMIT}")
    runs: dict[str, list[TimedRun]] = {}
    with (
        TemporaryDirectory() as directory,
        lab_environment(f"bench-{os.getpid()}", os.environ.get("BLIXARD_LAB", "")) as env,
    ):
        released = extract_version(RELEASED_COMMIT, Path(directory, "old"), "ansible_collections")
        for _ in range(2):
            env.make_vm()
        for _ in range(rounds):
            for kind, variables in (("forced", FORCED), ("idle", {})):
                for side, collections in (("ours", ROOT), ("released", released)):
                    env.make_witness_leader()
                    timed = _play(env.lab, ROLLING, collections, variables)
                    runs.setdefault(f"{side}_{kind}", []).append(timed)
                    progress(f"{side}, {kind}: {timed.seconds:.0f} s, {timed.tasks} tasks")
    results = {name: _summary(each) for name, each in runs.items()}
    ours, theirs = results["ours_forced"], results["released_forced"]
    targets = [
        Target(
            what=f"{key} relative to 0.19.0", value=ours[key] / theirs[key], op="<=", target=most
        )
        for key, most in (("overhead_seconds", OVERHEAD_RATIO_MAX), ("cpu_seconds", CPU_RATIO_MAX))
    ]
    return {**results, "ours_task_seconds": _slowest_tasks(runs["ours_forced"][-1])}, targets


def _compare_sizes(progress: Progress) -> Measured:
    structlog.configure(logger_factory=structlog.ReturnLoggerFactory())  # silences the daemons
    runs = {}
    for count in (3, 30):
        progress(f"rebooting {count} simulated hosts")
        runs[count] = asyncio.run(_reboot_simulated_hosts(count))
    ratio = runs[30].cpu_seconds / runs[3].cpu_seconds
    target = Target(
        what="CPU time for 30 hosts relative to 3", value=ratio, op="<=", target=SCALE_RATIO_MAX
    )
    return {f"simulated_{count}": _summary([timed]) for count, timed in runs.items()}, [target]


async def _reboot_simulated_hosts(count: int) -> TimedRun:
    with scratch_directory() as root, TemporaryDirectory() as directory:
        cluster = Cluster(root, [f"node{number + 1}" for number in range(count)])
        await cluster.start(MemberRole.VOTER)
        cluster.may_boot.set()
        script = root / "reboot"
        script.write_text(REBOOT.format(python=sys.executable, socket=root / "boot.sock"))
        script.chmod(0o755)
        hosts = Hosts(Path(directory), subprocess.Popen, cluster.endpoints, str(script))
        hosts.need_reboot(cluster.endpoints)
        try:
            async with await asyncio.start_unix_server(cluster.boot, root / "boot.sock"):
                return await asyncio.to_thread(
                    timed_run,
                    ("-i", hosts.root / "hosts.yml", hosts.book),
                    ANSIBLE_CONNECTION_PLUGINS=str(hosts.root / "connections"),
                )
        finally:
            await cluster.stop()


def _repeat_bootstrap(rounds: int, progress: Progress) -> Measured:
    lab = Lab(f"bench-{os.getpid()}")
    try:
        progress("forming a cluster from three bare hosts")
        lab("up", "--bare", "--with-libvirt", "--release", RELEASE)
        _first, *runs = (_play(lab, BOOTSTRAP, ROOT, {}) for _ in range(1 + rounds))
    finally:
        lab("down")
    return {"bootstrap": _summary(runs), "bootstrap_task_seconds": _slowest_tasks(runs[-1])}, []
