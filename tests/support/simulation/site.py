"""A `Site` of simulated single-node clusters, for tests that are written as blocking code."""

from __future__ import annotations

import asyncio
import io
from collections.abc import Awaitable, Callable
from contextlib import redirect_stderr
from functools import partial, wraps
from pathlib import Path
from subprocess import CompletedProcess

from blixard.daemon import main
from tests.support.clusters.site import Site
from tests.support.simulation import threads
from tests.support.simulation.cluster import SimulatedCluster
from tests.support.simulation.host import SimulatedHost
from tests.support.simulation.loop import VirtualLoop, running_loop


def blocking(test: Callable[..., None]) -> Callable[..., Awaitable[None]]:
    """Run a blocking test in a thread, which is simulated if the test runs in virtual time."""

    @wraps(test)
    async def run(**fixtures: object) -> None:
        is_simulated = isinstance(running_loop(), VirtualLoop)
        await (threads.in_thread if is_simulated else asyncio.to_thread)(partial(test, **fixtures))

    return run


class SimulatedDaemon:
    """The part of `DaemonProcess` that the tests of a site use."""

    def __init__(self, host: SimulatedHost) -> None:
        self.host, self.kill = host, host.kill
        self.data_dir, self.endpoint = host.data_dir, host.endpoint

    def start(self) -> None:
        threads.run(self.host.start())

    def stop(self) -> int:
        """Return the exit code 0. A daemon that fails to stop raises its error instead."""
        threads.run(self.host.stop())
        return 0

    def run_command(self, *arguments: str) -> CompletedProcess[str]:
        return threads.run(self.host.cluster.command(*arguments, node=self.host.name))


class SimulatedSite(Site):
    def __init__(self, cluster: SimulatedCluster, directory: Path) -> None:
        super().__init__(None, directory)
        self._cluster = cluster

    def host(self, name: str) -> SimulatedDaemon:
        # A replacement host has the node name of the lost host, but a directory of its own.
        host = self._cluster.install_host(f"host{len(self._cluster.hosts)}")
        host.settings["node.name"] = name
        for table, assignment in self.settings.items():
            key, _, value = assignment.partition("=")
            host.settings[f"{table}.{key}"] = value
        daemon = SimulatedDaemon(host)
        daemon.start()
        return daemon

    def _run_blixardd(self, daemon: SimulatedDaemon, *options: str) -> CompletedProcess[str]:
        config = f"--config={daemon.host.settings_file}"
        arguments = main.build_parser().parse_args([config, *options])
        with redirect_stderr(io.StringIO()) as errors:
            code = main._recover(main._load_settings(arguments), arguments)
        return CompletedProcess(options, code, "", errors.getvalue())
