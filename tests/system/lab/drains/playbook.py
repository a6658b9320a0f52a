"""Runs playbooks on a lab's hosts without interactive input, as a job scheduler does."""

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
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import LabEnvironment

RUN_SECONDS = 1200.0
_RECAP = re.compile(r"(node\d+|localhost) +: ok=\d+ changed=(\d+) failed=(\d+)(.*)")


class Playbook:
    """A context manager for one playbook run. Leaving it kills the run.

    :param local: whether the modules call the cluster's API from this machine.
    """

    def __init__(
        self,
        env: LabEnvironment,
        path: Path,
        variables: Mapping[str, object],
        *,
        local: bool = False,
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
                **(env.environment if local else {}),
                "BLIXARD_LAB": env.lab.name,
                "ANSIBLE_NOCOLOR": "1",
            },
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            # A test that runs in the background would pass on its ignored SIGINT.
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exc: object) -> None:
        self.kill()
        self._final_output = self.output
        self._output.close()

    @property
    def output(self) -> str:
        """Everything that the run has printed."""
        if self._output.closed:
            return self._final_output
        file = self._output.fileno()
        return os.pread(file, os.fstat(file).st_size, 0).decode(errors="replace")

    @property
    def changed(self) -> dict[str, int]:
        """The number of changed tasks for each host, from the recap."""
        found = {host: int(changed) for host, changed, *_ in _RECAP.findall(self.output)}
        assert found, f"the run has no recap: {self.tail}"
        return found

    @property
    def tail(self) -> str:
        """The last lines of the output, for failure messages."""
        return "\n".join(self.output.splitlines()[-25:])

    def wait_for_output(self, text: str) -> None:
        """Wait until the run has printed a text."""
        wait_until(
            lambda: text in self.output or self.is_over, f"the run prints {text!r}", RUN_SECONDS
        )
        assert text in self.output, f"the run did not print {text!r}: {self.tail}"

    @property
    def is_over(self) -> bool:
        """Whether the run has ended."""
        return self._process.poll() is not None

    def succeeds(self) -> None:
        """Wait for the run, and check that it succeeds."""
        assert self._process.wait(RUN_SECONDS) == 0, self.tail

    def fails(self) -> str:
        """Wait for the run, check that it fails, and return its output."""
        assert self._process.wait(RUN_SECONDS) != 0, f"the run did not fail: {self.tail}"
        return self.output

    def interrupt(self) -> None:
        """Press Ctrl-C, and wait until the run has ended."""
        os.killpg(self._process.pid, signal.SIGINT)
        self._process.wait(RUN_SECONDS)

    def kill(self) -> None:
        """Kill the run and its child processes, as cancelling a job does."""
        if not self.is_over:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
