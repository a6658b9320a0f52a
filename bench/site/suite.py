"""A large site with high availability: the cost of calls, stalls of the loop, and idle nodes.

`tests.support.clusters.large_site` describes the site. The baseline is version 0.17.0.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from bench.report import CannotMeasure, Progress, Report, Target
from bench.site.daemons import measure_busy, measure_idle
from bench.site.loop_probe import Figures
from bench.site.synthetic import Job, measure
from blixard.aiokit.pacing import SWITCH_INTERVAL_SECONDS
from blixard.consensus.raft.options import Options
from blixard.model.errors import BlixardError
from tests.support.clusters.site_requests import SCRAPE
from tests.support.programs.daemon import ROOT, DaemonFailed, scratch_directory
from tests.support.programs.released_versions import extract_version, has_commit
from tests.support.waiting import TimedOut
from tests.system.compatibility.version import V0_17

CPU_RATIOS_MAX = {"GetClusterStatus": 0.01, "ListVms": 0.1, SCRAPE: 0.1}
GROWTH_MAX = 12.0
IDLE_RATIO_MAX = 0.25
MEMORY_MIB_MAX = 250.0
STALL_SECONDS_MAX = Options().election_ticks * Options().tick_seconds / 10

_QUICK_VMS = 30
_RESOLUTION_SECONDS = 0.001
"""A cheaper call counts as this long in a ratio of growth, which would otherwise show noise."""
_DAEMON_INTERVAL = f"{SWITCH_INTERVAL_SECONDS * 1000:g}ms"
_SWITCH_INTERVALS = {_DAEMON_INTERVAL: SWITCH_INTERVAL_SECONDS, "5ms": 0.005}

Outcome = tuple[dict[str, object], list[Target]]


def _calls(quick: bool, progress: Progress) -> Outcome:
    job = Job(nodes=3, vms=_QUICK_VMS if quick else 2000, calls=tuple(CPU_RATIOS_MAX))
    costs = measure(replace(job, runs=3))
    progress(f"version {V0_17.version}")
    with _baseline() as program:
        baseline = measure(job, program)
    targets = [
        _at_most(
            f"CPU time of {name}, {when} call, {job.vms} VMs, relative to {V0_17.version}",
            seconds / baseline[name][when],
            limit,
        )
        for name, limit in CPU_RATIOS_MAX.items()
        for when, seconds in costs[name].items()
    ]
    return {"cpu_seconds": costs, "baseline_cpu_seconds": baseline}, targets


def _growth(quick: bool, progress: Progress) -> Outcome:
    job = replace(_largest_site(quick), runs=1 if quick else 3)
    small = measure(replace(job, vms=job.vms // 10))
    progress(f"{job.vms} VMs")
    large = measure(job)
    seconds = {name: (small[name]["first"], large[name]["first"]) for name in job.calls}
    ratios = {name: b / max(a, _RESOLUTION_SECONDS) for name, (a, b) in seconds.items()}
    worst = max(ratios, key=ratios.__getitem__)
    what = f"CPU time with {job.vms} VMs relative to a tenth of them, worst call ({worst})"
    above_target = {name: ratio for name, ratio in ratios.items() if ratio > GROWTH_MAX}
    return (
        {"cpu_seconds": seconds, "ratio_max": ratios[worst], "above_target": above_target},
        [_at_most(what, ratios[worst], GROWTH_MAX)],
    )


def _stalls(quick: bool, progress: Progress) -> Outcome:
    job, stalls = _largest_site(quick), {}
    for label, interval in _SWITCH_INTERVALS.items():
        progress(f"switch interval of {label}")
        stalls[label] = measure(replace(job, switch_interval=interval))
    with _baseline() as program:  # only one call, because a rebalance would take many minutes
        baseline = replace(job, calls=("ListVms",), switch_interval=_SWITCH_INTERVALS["5ms"])
        stalls["baseline"] = measure(baseline, program)
    return _stall_outcome(stalls, f"{job.vms} synthetic VMs")


def _idle(quick: bool, progress: Progress) -> Outcome:
    vms, scrapes = (_QUICK_VMS, 1) if quick else (500, 8)
    rates = asyncio.run(measure_idle(vms, scrapes, ROOT))
    progress(f"per second: {rates}")
    with _baseline() as program:
        baseline = asyncio.run(measure_idle(vms, scrapes, program))
    targets = [
        _at_most(
            f"{key} of an idle node, {vms} VMs, relative to {V0_17.version}",
            rate / (baseline[key] or math.nan),  # a tmpfs counts no writes
            IDLE_RATIO_MAX,
        )
        for key, rate in rates.items()
    ]
    return {"per_second": rates, "baseline_per_second": baseline}, targets


def _busy(quick: bool, progress: Progress) -> Outcome:
    vms, callers, seconds = (_QUICK_VMS, 10, 2) if quick else (2000, 100, 20)
    stalls, memory = asyncio.run(measure_busy(vms, callers, seconds, _SWITCH_INTERVALS, progress))
    results, targets = _stall_outcome(stalls, f"a leader with {vms} VMs")
    what = f"memory of the largest node, {vms} VMs, MiB"
    targets.append(_at_most(what, memory["after_calls"], MEMORY_MIB_MAX))
    return results | {"memory_mib": memory}, targets


CASES = {"calls": _calls, "growth": _growth, "stalls": _stalls, "idle": _idle, "busy": _busy}


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = tuple(CASES)) -> Report:
    """Run the benchmark."""
    results: dict[str, object] = {}
    targets: list[Target] = []
    for case in cases:
        progress(f"case {case}")
        try:
            figures, case_targets = CASES[case](quick, progress)
        except (BlixardError, DaemonFailed, TimedOut) as error:
            raise CannotMeasure(f"{case}: {error}") from error
        results |= {f"{case}_{key}": value for key, value in figures.items()}
        targets += case_targets
    versions = {"baseline": V0_17.version}
    return Report(name="site", runs=1, results=results, targets=tuple(targets), versions=versions)


def _largest_site(quick: bool) -> Job:
    nodes, vms = (3, 2 * _QUICK_VMS) if quick else (31, 5000)
    return Job(nodes=nodes, empty_nodes=1, vms=vms)


def _stall_outcome(stalls: Mapping[str, Mapping[str, Figures]], site: str) -> Outcome:
    """Report the three worst calls for each switch interval and clock."""
    results: dict[str, object] = {}
    targets = []
    for label, calls in stalls.items():
        for clock in calls["ListVms"]:
            worst = sorted(((each[clock], name) for name, each in calls.items()), reverse=True)
            results[f"{label}_{clock}_seconds"] = {name: seconds for seconds, name in worst[:3]}
            if label == _DAEMON_INTERVAL and clock in {"elapsed", "process_cpu"}:
                what = f"longest stall, {site}, {clock} seconds"
                targets.append(_at_most(what, worst[0][0], STALL_SECONDS_MAX))
    return results, targets


def _at_most(what: str, value: float, target: float) -> Target:
    return Target(what=what, value=value, op="<=", target=target)


@contextmanager
def _baseline() -> Iterator[Path]:
    if not has_commit(V0_17.commit):
        raise CannotMeasure(f"version {V0_17.version} is not in the history: git fetch --unshallow")
    with scratch_directory() as root:
        yield extract_version(V0_17.commit, root / "baseline", "blixard", "tests/support")
