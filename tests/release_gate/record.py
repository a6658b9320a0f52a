"""The record of the release gate's attempts. Entries are only appended."""

from __future__ import annotations

import os
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

import msgspec

DIRECTORY = Path(".cache/release-gate")
WHOLE_STAGE = ""
"""The test name of a stage's result, which is recorded when the stage has run to its end."""


class Outcome(StrEnum):
    """How an attempt has ended."""

    PASSED = "passed"
    SKIPPED = "skipped"
    FAILED = "failed"


class Attempt(msgspec.Struct, frozen=True, omit_defaults=True):
    """One run of a test, or the result of a stage.

    :param seconds: for a passed stage, the sum over its tests, which can span several runs.
    :param earlier_commits: the other commits at which tests of a stage have passed, after --failed.
    """

    stage: str
    test: str
    outcome: Outcome
    commit: str
    ended_at: int
    seconds: int
    earlier_commits: tuple[str, ...] = ()

    @property
    def commits(self) -> tuple[str, ...]:
        """All commits on which the outcome depends."""
        return (*self.earlier_commits, self.commit)


@dataclass(frozen=True)
class History:
    """The attempts of one stage, the oldest first."""

    attempts: tuple[Attempt, ...]

    @property
    def latest(self) -> dict[str, Attempt]:
        """The last attempt of each test."""
        return {attempt.test: attempt for attempt in self.attempts}

    @property
    def result(self) -> Attempt | None:
        """The stage's last result."""
        return self.latest.get(WHOLE_STAGE)

    @property
    def is_unfinished(self) -> bool:
        """Whether a run has been interrupted since the last result."""
        return bool(self.attempts) and self.attempts[-1].test != WHOLE_STAGE

    def passes(self, commit: str | None = None) -> dict[str, Attempt]:
        """Return the tests whose last attempt has passed at a commit, or at any commit."""
        return {
            test: attempt
            for test, attempt in self.latest.items()
            if test != WHOLE_STAGE
            and attempt.outcome is Outcome.PASSED
            and commit in (None, attempt.commit)
        }

    def failures(self) -> list[Attempt]:
        """Return the attempts that have not passed, without the results that those explain."""
        failed = [attempt for attempt in self.attempts if attempt.outcome is not Outcome.PASSED]
        explained = {attempt.commit for attempt in failed if attempt.test != WHOLE_STAGE}
        return [each for each in failed if each.test != WHOLE_STAGE or each.commit not in explained]


class Record:
    """The file of one seed. Each release has its own seed, and so begins without results."""

    def __init__(self, seed: int) -> None:
        # A run in the private worktree writes to the checkout that has started the run.
        checkout = Path(os.environ.get("BLIXARD_GATE_CHECKOUT", "."))
        self._path = checkout / DIRECTORY / f"record-{seed}.jsonl"

    def history(self, stage: str) -> History:
        """Read the attempts of a stage."""
        lines = self._path.read_bytes() if self._path.exists() else b""
        attempts = msgspec.json.Decoder(Attempt).decode_lines(lines)
        return History(tuple(attempt for attempt in attempts if attempt.stage == stage))

    def append(self, attempt: Attempt) -> None:
        """Add an attempt with one write, because stages run side by side."""
        self._path.parent.mkdir(parents=True, exist_ok=True)
        with self._path.open("ab", buffering=0) as file:
            file.write(msgspec.json.encode(attempt) + b"\n")
