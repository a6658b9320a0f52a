"""The stored results of `scripts/test --long`, and the order in which a run resumes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from enum import StrEnum
from pathlib import Path

import msgspec


class Outcome(StrEnum):
    """How a part ended. SKIPPED means that none of the part's tests ran."""

    PASSED = "passed"
    SKIPPED = "skipped"
    FAILED = "failed"
    INTERRUPTED = "interrupted"


class Result(msgspec.Struct, frozen=True):
    """The latest run of a part. `passed_commit` is the latest commit at which the part passed."""

    outcome: Outcome
    commit: str
    passed_commit: str
    seed: int
    started_at: float
    seconds: float
    skipped_tests: int


def load(path: Path) -> dict[str, Result]:
    """Return the stored results by the name of their part."""
    return msgspec.json.decode(path.read_bytes(), type=dict[str, Result]) if path.exists() else {}


def save(path: Path, results: object) -> None:
    """Replace the stored results atomically, because the run can be killed at any time."""
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_suffix(".new")
    draft.write_bytes(msgspec.json.encode(results))
    draft.replace(path)


def pending(names: Sequence[str], results: Mapping[str, Result], commit: str) -> list[str]:
    """Return the parts that have not passed at `commit`, the least recently started first.

    A part that fails or outlasts the time limit therefore cannot block the other parts.
    """
    due = (name for name in names if _state(results.get(name), commit) != Outcome.PASSED)
    return sorted(due, key=lambda name: results[name].started_at if name in results else 0)


def table(names: Sequence[str], results: Mapping[str, Result], commit: str) -> str:
    """Return a row for each part, with the failures last, and the totals at `commit`."""
    states = {name: _state(results.get(name), commit) for name in names}
    order = ["pending", *Outcome]
    row = "{:<12} {:<18} {:>10} {:>8} {:>6}  {}".format
    lines = [row("result", "last passed at", "seed", "seconds", "skips", "part")]
    for name in sorted(names, key=lambda name: (order.index(states[name]), name)):
        details: tuple[object, ...] = ("-",) * 4
        if last := results.get(name):
            details = last.passed_commit or "-", last.seed, round(last.seconds), last.skipped_tests
        lines.append(row(states[name], *details, name))
    counts = Counter(states.values())
    totals = ", ".join(f"{counts[state]} {state}" for state in order)
    return "\n".join([*lines, "", f"at {commit}: {totals}"])


def _state(result: Result | None, commit: str) -> str:
    return result.outcome if result and result.commit == commit else "pending"
