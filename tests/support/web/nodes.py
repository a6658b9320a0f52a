"""Runs several daemons in one child process, because fake guests migrate only within a process.

The parent writes one JSON line for each order, and the child answers each with one line. The child
exits when its standard input closes, so it cannot outlive a killed test run.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self
from unittest.mock import patch

from tests.support.programs.daemon import ROOT, DaemonFailed


@dataclass(frozen=True)
class RunningNode:
    """Where a node listens."""

    endpoint: str
    https_endpoint: str
    grpc_address: str
    ca_file: str


class NodeProcess:
    """A context manager for the child process, which logs to a file.

    :param prelude: Python statements that the child runs first, to inject faults.
    """

    def __init__(self, log_path: Path, prelude: str = "") -> None:
        self.log_path = log_path
        with log_path.open("ab") as log:
            self._process = subprocess.Popen(
                [sys.executable, "-c", f"{prelude}\nfrom {__name__} import main\nmain()"],
                cwd=ROOT,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exc: object) -> None:
        self._process.kill()
        self._process.communicate()

    def start(self, settings: Mapping[str, str]) -> RunningNode:
        """Start a daemon with these settings, and wait until it serves."""
        addresses = self._order({"start": dict(settings)})
        return RunningNode(
            endpoint=f"unix://{settings['node.run_dir']}/api.sock",
            https_endpoint=f"https://{addresses['https']}",
            grpc_address=addresses["grpc"],
            ca_file=f"{settings['node.data_dir']}/ca.pem",
        )

    def stop(self, name: str, *, with_host: bool = False) -> None:
        """Stop a daemon, optionally as if its host were shutting down."""
        self._order({"stop": name, "with_host": with_host})

    def _order(self, order: Mapping[str, object]) -> Any:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(json.dumps(order), file=self._process.stdin, flush=True)
        if not (answer := self._process.stdout.readline()):
            raise DaemonFailed(f"the nodes' process has ended:\n{self.log_path.read_text()}")
        return json.loads(answer)


async def _serve_orders() -> None:
    from blixard.config.loader import load
    from blixard.daemon.wiring import Daemon
    from blixard.observability import logging

    logging.configure("info", "json")
    daemons: dict[str, Daemon] = {}
    while line := await asyncio.to_thread(sys.stdin.readline):
        order = json.loads(line)
        if "start" in order:
            daemon = Daemon(load(None, {}, order["start"]).settings)
            daemons[daemon.settings.node.name] = daemon
            await daemon.start()
            print(json.dumps(daemon.addresses), flush=True)
        else:
            with patch(
                "blixard.daemon.host.facts.is_shutting_down", return_value=order["with_host"]
            ):
                await daemons.pop(order["stop"]).stop()
            print("{}", flush=True)
    os._exit(0)  # the daemons' threads would delay a regular exit


def main() -> None:
    """Run the child process."""
    asyncio.run(_serve_orders())
