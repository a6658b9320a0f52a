"""The daemon's CPU time per call, compared with version 0.5.0.

Both daemons run at the same time, with the fake backend and 100 VMs. They alternate in short turns
on the calls of bench.services.api, so that other load on the machine affects both equally. Needs
the Git history.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Mapping
from contextlib import AsyncExitStack, ExitStack, closing
from itertools import product
from statistics import geometric_mean

from bench.common.load import run_load
from bench.common.processes import thread_seconds
from bench.report import CannotMeasure, Progress, Report, Target
from bench.services.api import OUTSTANDING, VMS, prepare_calls
from bench.services.baseline_servers import Calls
from blixard.model.errors import BlixardError
from tests.support.programs.daemon import ROOT, DaemonFailed, DaemonProcess, scratch_directory
from tests.support.programs.released_versions import extract_version, has_commit
from tests.system.compatibility.version import COMMIT

CALLS = 128
REST_SECONDS = 0.01
"""Pause after each turn, so that work done after a reply is counted for the call."""


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    if not has_commit(COMMIT):
        raise CannotMeasure("version 0.5.0 is not in this clone's history: git fetch --unshallow")
    rounds = 3 if quick else 20
    with ExitStack() as stack:
        old = extract_version(COMMIT, stack.enter_context(scratch_directory()) / "old")
        daemons = {}
        try:
            for side, program in (("old", old), ("new", ROOT)):
                made = DaemonProcess(stack.enter_context(scratch_directory()), program=program)
                daemons[side] = stack.enter_context(closing(made))
                made.start()
            spent = asyncio.run(_measure(daemons, rounds, progress))
        except (BlixardError, DaemonFailed) as error:
            raise CannotMeasure(str(error)) from error
    ratios = {key: both["new"] / both["old"] for key, both in spent.items()}
    return Report(
        name="released",
        runs=rounds,
        results={
            "vms": VMS,
            "calls_a_turn": CALLS,
            **{f"{key}_daemon_cpu_ms_a_call": both for key, both in spent.items()},
            **{f"{key}_ratio": ratio for key, ratio in ratios.items()},
        },
        targets=(
            Target(
                what="CPU time per call relative to 0.5.0, geometric mean of all kinds",
                value=geometric_mean(ratios.values()),
                op="<=",
                target=1.0,
            ),
        ),
    )


async def _measure(
    daemons: Mapping[str, DaemonProcess], rounds: int, progress: Progress
) -> dict[str, dict[str, float]]:
    """Return the daemon's CPU ms per call, by ``WIRE_CALL_OUTSTANDING`` and side."""
    spent: dict[str, dict[str, float]] = defaultdict(lambda: dict.fromkeys(daemons, 0.0))
    async with AsyncExitStack() as stack:
        work: dict[str, dict[str, Calls]] = {}
        for side, daemon in daemons.items():
            work[side] = await prepare_calls(stack, daemon)
            for call in work[side].values():
                await run_load(call, calls=VMS, outstanding=1)
        for number in range(rounds):
            sides = sorted(daemons, reverse=bool(number % 2))  # alternate which side goes first
            for outstanding, name, side in product(OUTSTANDING, work["new"], sides):
                before = thread_seconds(daemons[side].pid)
                await run_load(work[side][name], calls=CALLS, outstanding=outstanding)
                await asyncio.sleep(REST_SECONDS)
                seconds = thread_seconds(daemons[side].pid) - before
                spent[f"{name}_{outstanding}"][side] += seconds * 1000 / (rounds * CALLS)
            progress(f"round {number}")
    return spent
