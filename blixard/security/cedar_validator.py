"""The program that validates a policy text. `blixard.security.cedar_check` runs it.

It reads a `Job` from its standard input, and writes a `Verdict` to its standard output.
"""

from __future__ import annotations

import os
import sys

import msgspec

from blixard.model.base import Value
from blixard.model.errors import BlixardError
from blixard.security import cedar
from blixard.security.cedar_limits import CHAIN_MAX


class Job(Value, frozen=True):
    """The arguments of `cedar.check` and `cedar.warnings`."""

    text: str
    methods: dict[str, str]
    callers: tuple[str, ...]


class Verdict(Value, frozen=True):
    """The number of policies in a valid text and its warnings, or why the text is invalid."""

    policies: int = 0
    warnings: tuple[str, ...] = ()
    refusal: str = ""


def judge(job: Job) -> Verdict:
    """Validate a text in this process. Blocking."""
    try:
        count = cedar.check(job.text, job.methods)
    except BlixardError as error:
        return Verdict(refusal=error.message)
    return Verdict(policies=count, warnings=cedar.warnings(job.text, job.callers))


def main() -> None:
    """Validate one text."""
    # Cedar's JSON form has two levels for each operator of a chain.
    sys.setrecursionlimit(4 * CHAIN_MAX)
    job = msgspec.json.decode(sys.stdin.buffer.read(), type=Job)
    try:
        sys.stdout.buffer.write(msgspec.json.encode(judge(job)))
    except MemoryError:
        os.abort()  # as Cedar does at the memory limit


if __name__ == "__main__":
    main()
