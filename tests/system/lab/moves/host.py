"""A lab's host as this machine sees it: its processes, its files, and commands in it.

All of it works past the host's network, and the first two while the host is frozen.
"""

from __future__ import annotations

import os
import signal
import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from tests.support.clusters.lab import Lab

COMMAND_SECONDS = 60


class Host:
    """One of them, which may be off."""

    def __init__(self, lab: Lab, name: str) -> None:
        self.lab = lab
        self.name = name
        number = (lab.directory / "number").read_text().strip()
        self.address = f"10.213.{number}.{10 + int(name.removeprefix('node'))}"
        self._group = f"/lab{number}-{name}/"
        self._init = 0
        self._halts = Counter[tuple[str, ...]]()

    @property
    def init(self) -> int:
        """Its first process; 0 while it is off."""
        if not self._is_init(self._init):
            self._init = next(filter(self._is_init, self._processes()), 0)
        return self._init

    def path(self, inside: str) -> Path:
        """A file of it."""
        return Path(f"/proc/{self.init}/root{inside}")

    def run(self, *command: str, check: bool = True, seconds: float = COMMAND_SECONDS) -> str:
        """What a command in it prints."""
        into = ["--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "--root"]
        words = ["nsenter", f"--target={self.init}", *into, f"--wd=/proc/{self.init}/root"]
        done = subprocess.run(
            [*words, *command],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=seconds,
        )
        assert not check or done.returncode == 0, f"{self.name}: {command}: {done.stderr}"
        return done.stdout

    def kill(self, *words: str) -> None:
        """End the processes with these words in their command lines."""
        assert self._signal(signal.SIGKILL, words), f"no {words} on {self.name}"

    def halt(self, *words: str) -> None:
        """Have them stand still until as many calls of `go_on` as of this."""
        assert self._signal(signal.SIGSTOP, words), f"no {words} on {self.name}"
        self._halts[words] += 1

    def go_on(self, *words: str) -> None:
        """See `halt`."""
        self._halts[words] -= 1
        if not self._halts[words]:
            self._signal(signal.SIGCONT, words)

    def find(self, *words: str) -> list[int]:
        """The processes with these words in their command lines."""
        return [process for process, _ in self._having(words)]

    def commands(self, *words: str) -> list[str]:
        """Their command lines."""
        return [command for _, command in self._having(words)]

    def thaw(self) -> None:
        """End all that `halt` did."""
        for words in tuple(self._halts):
            self._signal(signal.SIGCONT, words)
        self._halts.clear()

    def _signal(self, wanted: signal.Signals, words: tuple[str, ...]) -> int:
        found = self.find(*words)
        for process in found:
            os.kill(process, wanted)
        return len(found)

    def _having(self, words: tuple[str, ...]) -> Iterator[tuple[int, str]]:
        for process in self._processes():
            command = _read(process, "cmdline").replace("\0", " ")
            if all(word in command for word in words):
                yield process, command

    def _processes(self) -> Iterator[int]:
        for entry in os.listdir("/proc"):
            if entry.isdigit() and self._group in _read(int(entry), "cgroup"):
                yield int(entry)

    def _is_init(self, process: int) -> bool:
        status = _read(process, "status") if process else ""
        numbers = next((line for line in status.splitlines() if line.startswith("NSpid:")), "")
        return numbers.split()[-1:] == ["1"] and self._group in _read(process, "cgroup")


def _read(process: int, name: str) -> str:
    try:
        return Path(f"/proc/{process}/{name}").read_text(errors="replace")
    except OSError:  # it has ended
        return ""
