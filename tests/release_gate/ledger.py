"""The record of all attempts of the release gate. Entries are only appended."""

from __future__ import annotations

import os
from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path

import msgspec

TRACKED_PATH = "tests/release_gate/ledger.jsonl"
WHOLE_STAGE = ""
"""The test name of the entry which says that every test of a stage has passed."""


class Outcome(StrEnum):
    """How an attempt has ended."""

    PASSED = "passed"
    SKIPPED = "skipped"
    FAILED = "failed"
    TIMED_OUT = "timed out"
    """A known flaky test has timed out, and may pass in a later attempt."""


class Revision(msgspec.Struct, frozen=True):
    """The code of an attempt: its commit, and the digests of the product and of all files."""

    commit: str
    product: str
    tree: str


class Attempt(msgspec.Struct, frozen=True):
    """One run of a test. `test_code` is the digest of the test and of its support code."""

    stage: str
    test: str
    outcome: Outcome
    revision: Revision
    test_code: str
    started_at: int
    seconds: int


def _path() -> Path:
    # A run in the private worktree writes to the ledger of the checkout that has started the run.
    return Path(os.environ.get("BLIXARD_GATE_LEDGER", TRACKED_PATH))


def load(stage: str) -> list[Attempt]:
    """Return the attempts of a stage, the oldest first."""
    attempts = msgspec.json.Decoder(Attempt).decode_lines(_path().read_bytes())
    return [attempt for attempt in attempts if attempt.stage == stage]


def append(attempt: Attempt) -> None:
    """Add an attempt with one write, because stages run side by side."""
    with _path().open("ab", buffering=0) as file:
        file.write(msgspec.json.encode(attempt) + b"\n")


def has_passed(attempts: Sequence[Attempt], test: str, test_code: str, product: str | None) -> bool:
    """Return whether a test's last attempt on a product, or on any product, is a valid pass.

    A pass is not valid if the test has failed on the same files, because nothing was fixed.
    """
    own = [each for each in attempts if each.test == test]
    own = [each for each in own if product in (None, each.revision.product)]
    if not own or (own[-1].outcome, own[-1].test_code) != (Outcome.PASSED, test_code):
        return False
    failed_trees = {each.revision.tree for each in own if each.outcome is Outcome.FAILED}
    return own[-1].revision.tree not in failed_trees
