"""A simulated host, which runs the real daemon in a simulated process."""

from __future__ import annotations

import asyncio
import shutil
from functools import partial
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest

from blixard.aiokit.tasks import cancel_and_wait
from blixard.daemon.wiring import Daemon
from blixard.hypervisor.contract.backend import DomainState
from blixard.services.base.call import Dispatcher
from tests.support.clusters.operated import Host
from tests.support.simulation.hypervisor import Domains, GuardService
from tests.support.simulation.loop import Process, running_loop
from tests.support.simulation.network import STANDBY_SUFFIX

if TYPE_CHECKING:
    from tests.support.simulation.cluster import SimulatedCluster


class SimulatedHost(Host):
    """`process` is the daemon's current or last process, and `guard` is None without power."""

    dispatcher: Dispatcher

    def __init__(self, cluster: SimulatedCluster, name: str, patch: pytest.MonkeyPatch) -> None:
        super().__init__(cluster.root / name, patch)
        self.settings |= {"cluster.bind_address": f"{name}:7001", **cluster.settings}
        if cluster.has_standby_addresses:
            self.add_standby_address()
        self.cluster, self.domains = cluster, Domains(self)
        self.guard: GuardService | None = None
        self.is_shutting_down = False
        self.process = Process(name)
        self.process.end()

    def add_standby_address(self) -> None:
        """Connect the host to the second switch, from the next start of its daemon."""
        self.settings |= {
            "cluster.bind_address": "0.0.0.0:7001",
            "cluster.advertise_address": f"{self.name}:7001",
            "cluster.standby_addresses": [f"{self.name}{STANDBY_SUFFIX}:7001"],
        }

    @property
    def has_power(self) -> bool:
        return self.guard is not None

    @property
    def is_serving(self) -> bool:
        return not (self.daemon is None or self.daemon.not_ready_reason or self.process.is_paused)

    async def start(self) -> None:
        """Boot the host if it is off, and wait until its daemon serves or has been killed."""
        assert self.process.has_ended
        self.guard = self.guard or GuardService(self)
        self.process = process = Process(self.name)
        process.on_end += (
            partial(self.cluster.system.release_locks, process),
            self.cluster.network.break_connections,
        )
        self.daemon = process.context.run(Daemon, self.load_settings())
        self._starting = process.spawn(self.daemon.start())
        await self._until_done_or_killed(self._starting)

    async def stop(self) -> None:
        if self.daemon is not None:
            process = self.process
            await self._until_done_or_killed(process.spawn(self._stop(self.daemon)))
            if process is self.process:
                self.kill()

    async def power_off(self) -> None:
        await self.stop()
        self.cut_power()

    async def shut_down(self) -> None:
        """Shut the host down in order, as ``systemctl poweroff`` does."""
        self.is_shutting_down = True
        await self.power_off()

    def kill(self) -> None:
        """Kill the daemon. The guests and the guard keep running."""
        self.daemon = None
        self.process.end()

    def cut_power(self) -> None:
        """End the daemon, the guard and the guests at once. Written files are kept."""
        self.kill()
        if self.guard is not None:
            self.guard.process.end()
        self.guard, self._boot_id, self.is_shutting_down = None, uuid4(), False
        for uuid in self.domains.active():
            self.domains.set_state(uuid, DomainState.STOPPED, "")
        shutil.rmtree(self.root / "run", ignore_errors=True)

    async def _stop(self, daemon: Daemon) -> None:
        await cancel_and_wait(self._starting)
        await daemon.stop()

    async def _until_done_or_killed(self, task: asyncio.Task[None]) -> None:
        killed = running_loop().create_future()
        self.process.on_end.append(partial(killed.set_result, None))
        await asyncio.wait([task, killed], return_when=asyncio.FIRST_COMPLETED)
        if task.done() and not task.cancelled():
            task.result()
