"""What the guest with the databases says on its console, and whether another boot has all that."""

from __future__ import annotations

import os
import re
import threading
import time
from pathlib import Path
from typing import NamedTuple, Self

DATABASES = ("sqlite", "postgres")
LOOK_SECONDS = 0.02
_SAID = re.compile(r"guest: (\w+) (has|did|does|\d+ goes) ([\w ]+)\.")
_TROUBLE = re.compile(r"guest: failed: .*|Kernel panic.*|PANIC: .*|EXT4-fs error.*")


class Wrong(AssertionError):
    """What was promised is not so."""


class Has(NamedTuple):
    """What a database has at a boot: its last transaction, how many, and their sum in accounts."""

    last: int
    rows: int
    balance: int


class Ledger:
    """One boot of the guest. Times are those at which the host heard of it, in ms of Unix time."""

    def __init__(self) -> None:
        self.has: dict[str, Has] = {}
        self.boot: int | None = None
        """Its number, once the guest has checked its databases and goes on."""
        self.trouble = ""
        self.frozen_at_ms = 0
        self._did: dict[str, list[tuple[int, int]]] = {name: [] for name in DATABASES}

    def hear(self, line: str, at_ms: int) -> None:
        """Take in a line of the console."""
        if found := _TROUBLE.search(line):
            self.trouble = self.trouble or found[0].strip()
        elif found := _SAID.search(line):
            who, verb, what = found.groups()
            if verb == "did":
                self._did[who].append((at_ms, int(what)))
            elif verb == "has":
                self.has[who] = Has(*map(int, what.split()))
            elif who == "boot":
                self.boot = int(verb.split()[0])
            elif what == "freeze":
                self.frozen_at_ms = at_ms

    def acknowledged(self, database: str, before_ms: float = float("inf")) -> int:
        """The last transaction of which the host knew before that time that it is durable."""
        earlier = (number for at_ms, number in reversed(self._did[database]) if at_ms < before_ms)
        return next(earlier, self.has[database].last)


def judged(later: Ledger, earlier: Ledger, checkpoint_ms: int) -> str:
    """What a boot has of the one whose disks it was given, in words.

    :raises Wrong: where that is not all that was acknowledged before the checkpoint, or not what
        the disks were at one instant.
    """
    if later.trouble:
        raise Wrong(later.trouble)
    for name in DATABASES:
        has, owed = later.has[name], earlier.acknowledged(name, checkpoint_ms)
        if has.last < owed:
            raise Wrong(f"{name} had acknowledged transaction {owed}, and has {has.last}")
        if has.rows != has.last:
            raise Wrong(f"{name} has {has.rows} of its first {has.last} transactions")
        if has.balance != has.last * (has.last + 1) // 2:
            raise Wrong(f"the accounts of {name} are not those of {has.last} whole transactions")
    volume, root = (later.has[name].last for name in DATABASES)
    if volume - root not in {0, 1}:  # the guest takes turns
        raise Wrong(f"the disks are of two instants: sqlite has {volume}, and postgres {root}")
    owed = earlier.acknowledged("postgres", checkpoint_ms)
    return f"{owed} transactions were acknowledged, {root} are there"


class Listener:
    """Fills a `ledger` from a console's log, which need not be there yet, until it is left."""

    def __init__(self, log: Path) -> None:
        self.ledger = Ledger()
        self.last_lines: list[str] = []
        self._log = log
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._listen, daemon=True)
        self._thread.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exc: object) -> None:
        self._over.set()
        self._thread.join()

    def _listen(self) -> None:
        while not self._log.exists():
            if self._over.wait(LOOK_SECONDS):
                return
        begun = b""
        with self._log.open("rb", buffering=0) as file:
            while not self._over.wait(LOOK_SECONDS):
                *lines, begun = (begun + os.read(file.fileno(), 1 << 20)).split(b"\n")
                at_ms = -(-time.time_ns() // 1_000_000)  # after the read: never too early
                texts = [line.decode(errors="replace").strip() for line in lines]
                for text in texts:
                    self.ledger.hear(text, at_ms)
                self.last_lines = [*self.last_lines, *texts][-20:]
