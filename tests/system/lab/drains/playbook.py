"""Playbooks on a lab's hosts, run as a scheduler runs them: nobody sits there to press a key."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryFile
from typing import Self

from tests.support.programs.daemon import ROOT
from tests.system.lab.moves.cluster import Stand, until

RUN_SECONDS = 1200.0
_RECAP = re.compile(r"(node\d+|localhost) +: ok=\d+ changed=(\d+) failed=(\d+)(.*)")


class Playbook:
    """One run; a context manager, whose end ends it.

    :param from_here: whether its modules ask the cluster's API from this machine.
    """

    def __init__(
        self,
        stand: Stand,
        path: Path,
        variables: Mapping[str, object],
        *,
        from_here: bool = False,
    ) -> None:
        self._output = TemporaryFile("w+", encoding="utf-8")  # noqa: SIM115 - closed by `__exit__`
        self._process = subprocess.Popen(
            [
                ROOT / ".venv/bin/ansible-playbook",
                f"--inventory={ROOT}/inventories/lab",
                f"--extra-vars={json.dumps(variables)}",
                path,
            ],
            cwd=ROOT,
            env={
                **os.environ,
                **(stand.environment if from_here else {}),
                "BLIXARD_LAB": stand.lab.name,
                "ANSIBLE_NOCOLOR": "1",
            },
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exc: object) -> None:
        self.kill()
        self._at_last = self.said
        self._output.close()

    @property
    def said(self) -> str:
        """All that it has printed."""
        if self._output.closed:
            return self._at_last
        file = self._output.fileno()
        return os.pread(file, os.fstat(file).st_size, 0).decode(errors="replace")

    @property
    def changed(self) -> dict[str, int]:
        """How many tasks have changed something on each host, as its recap says."""
        found = {host: int(changed) for host, changed, *_ in _RECAP.findall(self.said)}
        assert found, f"it has not come to its end: {self.tail}"
        return found

    @property
    def tail(self) -> str:
        """Its last lines, for who has to find out what went wrong."""
        return "\n".join(self.said.splitlines()[-25:])

    def until_it_says(self, words: str) -> None:
        """Wait for some words, which it has to come to."""
        until(lambda: words in self.said or self.is_over, f"it says {words!r}", RUN_SECONDS)
        assert words in self.said, f"it has not come to {words!r}: {self.tail}"

    @property
    def is_over(self) -> bool:
        """Whether it has ended."""
        return self._process.poll() is not None

    def succeeds(self) -> None:
        """Wait for its end, which has to be a good one."""
        assert self._process.wait(RUN_SECONDS) == 0, self.tail

    def fails(self) -> str:
        """Wait for its end, which has to be a bad one; what it said."""
        assert self._process.wait(RUN_SECONDS) != 0, f"it ought to fail: {self.tail}"
        return self.said

    def kill(self) -> None:
        """End it at once, with all that it started, as a cancelled job is ended."""
        if not self.is_over:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
