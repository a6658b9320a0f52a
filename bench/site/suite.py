"""A large site with high availability: the cost of calls, stalls of the loop, and idle nodes.

`tests.support.clusters.large_site` describes the site.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from bench.report import CannotMeasure, Progress, Report, Target
from bench.site.daemons import measure_busy
from bench.site.idle import measure_idle
from bench.site.loop_probe import Figures
from bench.site.synthetic import Job, measure
from blixard.aiokit.pacing import SWITCH_INTERVAL_SECONDS
from blixard.consensus.raft.options import Options
from blixard.model.errors import BlixardError
from tests.support.programs.daemon import DaemonFailed
from tests.support.waiting import TimedOut

GROWTH_MAX = 12.0
IDLE_RATIOS_MAX = {"written_gb_per_day": 0.2, "cpu_percent": 0.5}
IDLE_CPU_PERCENT_MAX = 1.0
MEMORY_MIB_MAX = 250.0
STALL_SECONDS_MAX = Options().election_ticks * Options().tick_seconds / 10

_QUICK_VMS = 30
_RESOLUTION_SECONDS = 0.001
"""A cheaper call counts as this long in a ratio of growth, which would otherwise show noise."""
_DAEMON_INTERVAL = f"{SWITCH_INTERVAL_SECONDS * 1000:g}ms"
_SWITCH_INTERVALS = {_DAEMON_INTERVAL: SWITCH_INTERVAL_SECONDS, "5ms": 0.005}

Outcome = tuple[dict[str, object], list[Target]]


def _growth(quick: bool, progress: Progress) -> Outcome:
    job = replace(_largest_site(quick), runs=1 if quick else 3)
    small = measure(replace(job, vms=job.vms // 10))
    progress(f"{job.vms} VMs")
    large = measure(job)
    seconds = {name: (small[name]["cpu_seconds"], large[name]["cpu_seconds"]) for name in job.calls}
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
    return _stall_outcome(stalls, f"{job.vms} synthetic VMs")


def _idle(quick: bool, progress: Progress) -> Outcome:
    # The full window is a multiple of the replication interval, so that each side has equal work.
    vms, seconds = (_QUICK_VMS, 15) if quick else (200, 120)
    empty = asyncio.run(measure_idle(0, seconds // 2, progress))
    progress(f"without VMs: {empty}")
    full = asyncio.run(measure_idle(vms, seconds, progress))
    targets = [
        _at_most(
            f"{key} of an idle node, {vms} VMs, relative to the last release",
            full["blixard"][key] / (full["last_release"][key] or math.nan),
            limit,
        )
        for key, limit in IDLE_RATIOS_MAX.items()
    ]
    what = "CPU time of an idle node without VMs, % of a core"
    targets.append(_at_most(what, empty["blixard"]["cpu_percent"], IDLE_CPU_PERCENT_MAX))
    return {"without_vms": empty, "with_vms": full}, targets


def _busy(quick: bool, progress: Progress) -> Outcome:
    vms, callers, seconds = (_QUICK_VMS, 10, 2) if quick else (2000, 100, 20)
    stalls, memory = asyncio.run(measure_busy(vms, callers, seconds, _SWITCH_INTERVALS, progress))
    results, targets = _stall_outcome(stalls, f"a leader with {vms} VMs")
    what = f"memory of the largest node, {vms} VMs, MiB"
    targets.append(_at_most(what, memory["after_calls"], MEMORY_MIB_MAX))
    return results | {"memory_mib": memory}, targets


CASES = {"growth": _growth, "stalls": _stalls, "idle": _idle, "busy": _busy}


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
    return Report(name="site", runs=1, results=results, targets=tuple(targets))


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
