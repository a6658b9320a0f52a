"""Replays generated logs through a released version and the current code, and compares the results.

    python -m tests.system.compatibility.replay

A difference means that a rule of a released feature level has changed. Restore the old rule, and
apply the new rule only from the unreleased level on.
"""

from __future__ import annotations

import argparse
import io
import os
import pickle
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from blixard.model.replicated import commands as c
from blixard.state import codec
from tests.support.programs.released_versions import extract_version
from tests.system.compatibility import generated_logs
from tests.system.compatibility.generated_logs import Effects, apply_entry
from tests.system.compatibility.version import LAST_RELEASE

Log = tuple[bytes, list[tuple[bytes, Effects]]]
_REPETITIONS = 40


@dataclass
class Comparison:
    """The accepted commands by kind, and one example of each difference by command and field."""

    entries: int = 0
    accepted: Counter[str] = field(default_factory=Counter)
    differences: dict[str, str] = field(default_factory=dict)
    order_dependent: dict[str, str] = field(default_factory=dict)
    """Results that vary with the random order of a table, also within one version.

    A mutated snapshot can break an invariant, such as that only one drain is active. Such a result
    is a bug only if a cluster can reach the snapshot.
    """


def released_logs(commit: str, *, seed: int, count: int, all_levels: bool = False) -> Iterator[Log]:
    """Yield `count` logs of a release's newest feature level, or of each of its levels."""
    with tempfile.TemporaryDirectory() as directory:
        program = extract_version(
            commit, Path(directory, "release"), "blixard", "tests/*/recorded-history-*.txt"
        )
        histories = sorted(
            program.glob("tests/**/*.txt"), key=lambda path: int(path.stem.rpartition("-")[2])
        )
        command = [sys.executable, generated_logs.__file__, str(seed), str(count)]
        with subprocess.Popen(
            [*command, *(histories if all_levels else histories[-1:])],
            env=os.environ | {"PYTHONPATH": str(program)},
            stdout=subprocess.PIPE,
        ) as generator:
            assert isinstance(generator.stdout, io.BufferedReader)
            while generator.stdout.peek(1):
                yield pickle.load(generator.stdout)
        assert generator.returncode == 0, "the generator failed"


def compare(logs: Iterable[Log]) -> Comparison:
    """Apply each log with the current code, up to the log's first difference."""
    comparison = Comparison()
    for log in logs:
        for payload, released in log[1]:
            comparison.entries += 1
            if msgspec.msgpack.decode(released["outcome"])["code"] is None:
                comparison.accepted[type(c.decode(payload).body).__name__] += 1
        found = _first_difference(log)
        if found.keys() <= comparison.differences.keys():
            continue
        if all(_first_difference(log) == found for _ in range(_REPETITIONS)):
            comparison.differences |= found
        else:
            comparison.order_dependent |= found
    return comparison


def _first_difference(log: Log) -> dict[str, str]:
    snapshot, entries = log
    state = codec.decode(snapshot)
    for payload, released in entries:
        state, current = apply_entry(state, payload)
        for part in (part for part in released if released[part] != current[part]):
            command = c.decode(payload)
            old, new = (msgspec.msgpack.decode(side[part]) for side in (released, current))
            return {
                f"{type(command.body).__name__}: {path}": f"{change} (level {command.level})"
                for path, change in list(_changes(old, new, part)) or [(part, "another encoding")]
            }
    return {}


def _changes(old: Any, new: Any, path: str) -> Iterator[tuple[str, str]]:
    if isinstance(old, dict) and isinstance(new, dict):
        for key in old | new:
            yield from _changes(old.get(key, "unset"), new.get(key, "unset"), f"{path}.{key}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for old_item, new_item in zip(old, new, strict=True):
            yield from _changes(old_item, new_item, path)
    elif old != new:
        yield path, f"{old!r:.300} became {new!r:.300}"


def main() -> int:
    """Print the differences, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--commit", default=LAST_RELEASE.commit, help="default: the last release")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--logs", type=int, default=1500, help="number of logs per feature level")
    parser.add_argument("--all-levels", action="store_true", help="include the older levels")
    args = parser.parse_args()
    result = compare(
        released_logs(args.commit, seed=args.seed, count=args.logs, all_levels=args.all_levels)
    )
    for subject, example in sorted(result.order_dependent.items()):
        print(f"not counted, because the order of a table decides: {subject}: {example}")
    for subject, example in sorted(result.differences.items()):
        print(f"{subject}: {example}")
    print(
        f"{len(result.differences)} differences in {result.entries} commands "
        f"({result.accepted.total()} accepted, of {len(result.accepted)} kinds)"
    )
    return 1 if result.differences else 0


if __name__ == "__main__":
    sys.exit(main())
