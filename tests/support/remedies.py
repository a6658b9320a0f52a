"""Finds problems in a list, and the commands that their texts advise."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable

from blixard.model.problem import Problem

FAST_FAILURE_DETECTION = """
import blixard.reconcile.cluster.liveness_loop as liveness
liveness.PROBE_SECONDS, liveness.UNREACHABLE_SECONDS = 0.3, 2.0
"""
"""A daemon's prelude."""
_CONFIRMATIONS = (
    r"--(?:yes|force|data-lost|alone|keep-disks|discard-disks|ignore-protection)"
    r"|--[\w-]+-(?:is|are)-off"
)


def advised_commands(text: str) -> list[list[str]]:
    """Return the arguments of each quoted command, with the options that the text says to add."""
    return [
        [*shlex.split(command), *re.findall(r"--[\w-]+", note)]
        for command, note in re.findall(r"'blixard ([^']+)'( \(add [^)]*\))?", text)
    ]


def preset_confirmations(text: str) -> list[str]:
    """Return the printed commands that already have an option which confirms a risk."""
    return re.findall(rf"blixard (?:[\w{{}}.=,/:-]+(?<!,) )+?(?:{_CONFIRMATIONS})(?![\w-])", text)


def find(problems: Iterable[Problem], kind: str, subject: str = "cluster") -> Problem | None:
    """Return the problem with that identity, or None."""
    return next((p for p in problems if (p.kind, p.subject) == (kind, subject)), None)
