"""Parses the database guest's console, and checks a later boot against the acknowledged commits."""

from __future__ import annotations

import os
import re
import threading
import time
from pathlib import Path
from typing import NamedTuple, Self

DATABASES = ("sqlite", "postgres")
POLL_SECONDS = 0.02
_REPORT = re.compile(r"guest: (\w+) (has|did|does|\d+ goes) ([\w ]+)\.")
_TROUBLE = re.compile(r"guest: failed: .*|Kernel panic.*|PANIC: .*|EXT4-fs error.*")


class CheckFailed(AssertionError):
    """Data was lost or is inconsistent."""


class Contents(NamedTuple):
    """A database's contents at boot: the last transaction, the row count, and the total balance."""

    last: int
    rows: int
    balance: int


class Ledger:
    """The events of one boot. Times are when the host read each line, in Unix milliseconds."""

    def __init__(self) -> None:
        self.contents: dict[str, Contents] = {}
        self.boot: int | None = None
        """The boot's number, set when the guest has checked its databases."""
        self.trouble = ""
        self.frozen_at_ms = 0
        self._commits: dict[str, list[tuple[int, int]]] = {name: [] for name in DATABASES}

    def add_line(self, line: str, at_ms: int) -> None:
        """Process one line of the console."""
        if found := _TROUBLE.search(line):
            self.trouble = self.trouble or found[0].strip()
        elif found := _REPORT.search(line):
            subject, verb, value = found.groups()
            if verb == "did":
                self._commits[subject].append((at_ms, int(value)))
            elif verb == "has":
                self.contents[subject] = Contents(*map(int, value.split()))
            elif subject == "boot":
                self.boot = int(verb.split()[0])
            elif value == "freeze":
                self.frozen_at_ms = at_ms

    def acknowledged(self, database: str, before_ms: float = float("inf")) -> int:
        """Return the last transaction that the host knew to be durable before `before_ms`."""
        earlier = (
            number for at_ms, number in reversed(self._commits[database]) if at_ms < before_ms
        )
        return next(earlier, self.contents[database].last)


def check_boot(later: Ledger, earlier: Ledger, checkpoint_ms: int) -> str:
    """Check a boot against the earlier boot whose disks it received, and describe the result.

    :raises CheckFailed: if a transaction acknowledged before the checkpoint is missing, or the
        disks are not from a single instant.
    """
    if later.trouble:
        raise CheckFailed(later.trouble)
    for name in DATABASES:
        contents, required = later.contents[name], earlier.acknowledged(name, checkpoint_ms)
        if contents.last < required:
            raise CheckFailed(
                f"{name} had acknowledged transaction {required}, and has {contents.last}"
            )
        if contents.rows != contents.last:
            raise CheckFailed(
                f"{name} has {contents.rows} of its first {contents.last} transactions"
            )
        if contents.balance != contents.last * (contents.last + 1) // 2:
            raise CheckFailed(
                f"the accounts of {name} are not those of {contents.last} complete transactions"
            )
    volume, root = (later.contents[name].last for name in DATABASES)
    if volume - root not in {0, 1}:  # the guest alternates between the databases
        raise CheckFailed(
            f"the disks are from two instants: sqlite has {volume}, and postgres {root}"
        )
    required = earlier.acknowledged("postgres", checkpoint_ms)
    return f"{required} transactions were acknowledged, {root} are present"


class Listener:
    """A context manager that fills a `ledger` from a console log, which may not exist yet."""

    def __init__(self, log: Path) -> None:
        self.ledger = Ledger()
        self.last_lines: list[str] = []
        self._log = log
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._listen, daemon=True)
        self._thread.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exc: object) -> None:
        self._stop.set()
        self._thread.join()

    def _listen(self) -> None:
        while not self._log.exists():
            if self._stop.wait(POLL_SECONDS):
                return
        partial_line = b""
        with self._log.open("rb", buffering=0) as file:
            while not self._stop.wait(POLL_SECONDS):
                *lines, partial_line = (partial_line + os.read(file.fileno(), 1 << 20)).split(b"\n")
                at_ms = -(-time.time_ns() // 1_000_000)  # taken after the read, so never too early
                texts = [line.decode(errors="replace").strip() for line in lines]
                for text in texts:
                    self.ledger.add_line(text, at_ms)
                self.last_lines = [*self.last_lines, *texts][-20:]
