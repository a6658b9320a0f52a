"""Runs many inputs and monitors the memory of the process."""

from __future__ import annotations

import gc
import os
import random
import time
import traceback
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.system.fuzz.targets import TARGETS

FINDINGS_MAX = 20
GROWTH_MIB_MAX = 32.0
PROGRESS_EVERY = 10_000
_MIX = {"converter": 9, "body": 9, "seed": 1, "xml": 1, "agent": 2, "frames": 5}
_MIX |= {"image_peer": 5}
_WEIGHTS = [_MIX[name] for name in TARGETS]


@dataclass(frozen=True, kw_only=True)
class Report:
    """The result of a run. `grown_mib` is the growth of resident memory after the first tenth."""

    count: int
    seconds: float
    accepted: Counter[str]
    refused: Counter[str]
    findings: tuple[str, ...]
    grown_mib: float

    @property
    def grew(self) -> bool:
        """Whether memory grew with the number of inputs."""
        return self.grown_mib > GROWTH_MIB_MAX


def input_of(seed: int, number: int, target: str = "") -> tuple[str, bool]:
    """Run one input. Return its target's name and whether it was accepted, or raise its finding.

    :param target: the target to run. If empty, a target is chosen at random.
    """
    rng = random.Random(f"{seed}/{number}")
    name = target or rng.choices(list(TARGETS), weights=_WEIGHTS)[0]
    return name, TARGETS[name](rng)


def fuzz(
    count: int,
    seed: int,
    *,
    target: str = "",
    progress: Callable[[int, int], None] = lambda _done, _count: None,
) -> Report:
    """Run `count` inputs, optionally of one target. Stop after FINDINGS_MAX findings."""
    target_flag = f"--target {target} " if target else ""
    accepted = Counter(dict.fromkeys(TARGETS, 0))
    refused = Counter(dict.fromkeys(TARGETS, 0))
    findings: list[str] = []
    warm = _resident_mib()
    began = time.monotonic()
    done = 0
    for number in range(count):
        if number % PROGRESS_EVERY == 0:
            progress(number, count)
        if number == count // 10:
            warm = _resident_mib()
        try:
            name, was_accepted = input_of(seed, number, target)
        except Exception:
            findings.append(f"{target_flag}--seed {seed} --only {number}: {_last_lines()}")
            if len(findings) == FINDINGS_MAX:
                break
        else:
            (accepted if was_accepted else refused)[name] += 1
        done = number + 1
    return Report(
        count=done,
        seconds=time.monotonic() - began,
        accepted=accepted,
        refused=refused,
        findings=tuple(findings),
        grown_mib=_resident_mib() - warm,
    )


def _last_lines() -> str:
    text = traceback.format_exc(limit=-2)
    return text if len(text) < 2000 else f"{text[:1000]} ... {text[-1000:]}"


def _resident_mib() -> float:
    gc.collect()
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20
