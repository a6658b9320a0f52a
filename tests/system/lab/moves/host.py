"""Access from this machine to a lab host's processes, files and commands.

None of this uses the host's network. Processes and files are also accessible while the host is
frozen.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from tests.support.clusters.lab import Lab

COMMAND_SECONDS = 60


class Host:
    """One lab host, which may be off."""

    def __init__(self, lab: Lab, name: str) -> None:
        self.lab = lab
        self.name = name
        number = (lab.directory / "number").read_text().strip()
        self.address = f"10.213.{number}.{10 + int(name.removeprefix('node'))}"
        self.group = f"lab{number}-{name}"
        """The name of the host's cgroups."""
        self._group = f"/{self.group}/"
        self._init = 0
        self._suspensions = Counter[tuple[str, ...]]()

    @property
    def init(self) -> int:
        """The PID of the host's init process, or 0 while the host is off."""
        if not self._is_init(self._init):
            self._init = next(filter(self._is_init, self._processes()), 0)
        return self._init

    @property
    def has_power(self) -> bool:
        """Whether any process of the host exists. Unlike `init`, this works with its own kernel."""
        in_group = re.compile(f"/{self.group}[/\n]")
        processes = (int(entry) for entry in os.listdir("/proc") if entry.isdigit())
        return any(in_group.search(_read(process, "cgroup")) for process in processes)

    @property
    def resets(self) -> list[float]:
        """The times, as from `time.time`, at which the host's watchdog has reset the host."""
        record = self.lab.directory / "hosts" / self.name / "resets"
        return [float(line) for line in record.read_text().split()] if record.exists() else []

    def path(self, inside: str) -> Path:
        """Return the path on this machine of a file in the host."""
        return Path(f"/proc/{self.init}/root{inside}")

    def run(self, *command: str, check: bool = True, seconds: float = COMMAND_SECONDS) -> str:
        """Run a command in the host, and return its output."""
        into = ["--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "--root"]
        words = ["nsenter", f"--target={self.init}", *into, f"--wd=/proc/{self.init}/root"]
        result = subprocess.run(
            [*words, *command],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=seconds,
        )
        assert not check or result.returncode == 0, f"{self.name}: {command}: {result.stderr}"
        return result.stdout

    def set_data_path(self, data_path: str) -> None:
        """Set `migration.data_path`, and restart the daemon if that changes the setting."""
        settings = self.path("/etc/blixard/blixard.toml")
        old = settings.read_text()
        new, count = re.subn(r"(?m)^#?data_path = .*", f'data_path = "{data_path}"', old)
        assert count == 1, f"{settings} has no line for migration.data_path"
        if new != old:
            settings.write_text(new)
            self.run("systemctl", "restart", "blixardd", seconds=5 * COMMAND_SECONDS)

    def kill(self, *words: str) -> None:
        """Kill the processes whose command lines contain all these words."""
        assert self._signal(signal.SIGKILL, words), f"no {words} on {self.name}"

    def suspend(self, *words: str) -> None:
        """Suspend the matching processes, until `resume` has been called as often as `suspend`."""
        assert self._signal(signal.SIGSTOP, words), f"no {words} on {self.name}"
        self._suspensions[words] += 1

    def resume(self, *words: str) -> None:
        """Undo one call of `suspend`."""
        self._suspensions[words] -= 1
        if not self._suspensions[words]:
            self._signal(signal.SIGCONT, words)

    def find(self, *words: str) -> list[int]:
        """Return the PIDs of the processes whose command lines contain all these words."""
        return [process for process, _ in self._matching(words)]

    def commands(self, *words: str) -> list[str]:
        """Return the command lines of the matching processes."""
        return [command for _, command in self._matching(words)]

    def thaw(self) -> None:
        """Resume all suspended processes."""
        for words in tuple(self._suspensions):
            self._signal(signal.SIGCONT, words)
        self._suspensions.clear()

    def _signal(self, wanted: signal.Signals, words: tuple[str, ...]) -> int:
        found = self.find(*words)
        for process in found:
            os.kill(process, wanted)
        return len(found)

    def _matching(self, words: tuple[str, ...]) -> Iterator[tuple[int, str]]:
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
    except OSError:  # the process has exited
        return ""
