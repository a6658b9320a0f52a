"""Base class for clusters whose processes a test can kill, freeze and partition."""

from __future__ import annotations

import asyncio
import os
import signal
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence

from tests.support.network.partitions import Partitions


class FaultableCluster(ABC):
    """A cluster of named members. All traffic between members goes through `network`."""

    names: Sequence[str]
    network: Partitions

    def __init__(self) -> None:
        self.frozen: set[str] = set()

    @abstractmethod
    def pids(self) -> Mapping[str, int]:
        """Return the PID of each running member, including frozen members."""

    @abstractmethod
    async def kill_process(self, name: str) -> None:
        """Kill a running member with SIGKILL."""

    @abstractmethod
    async def start_member(self, name: str) -> None:
        """Start a stopped member on its existing data, and wait until it serves."""

    @abstractmethod
    async def leader(self) -> str:
        """Wait for a leader and return its name."""

    @abstractmethod
    async def wait_converged(self) -> None:
        """Wait until every member is a voter and has caught up."""

    def is_running(self, name: str) -> bool:
        """Return whether the member's process exists, even if frozen."""
        return name in self.pids()

    async def kill(self, name: str) -> None:
        """Kill the member with SIGKILL if it is running."""
        self.frozen.discard(name)
        if self.is_running(name):
            await self.kill_process(name)

    def freeze(self, name: str) -> None:
        """Suspend the member with SIGSTOP if it is running, as a hypervisor or a full disk may."""
        if self.is_running(name):
            os.kill(self.pids()[name], signal.SIGSTOP)
            self.frozen.add(name)

    async def clear_faults(self) -> None:
        """Heal the network, and resume or restart all members. Do not wait for them to catch up."""
        self.network.heal()
        for name in self.frozen:
            os.kill(self.pids()[name], signal.SIGCONT)
        self.frozen.clear()
        await asyncio.gather(
            *(self.start_member(name) for name in self.names if not self.is_running(name))
        )

    async def recover(self) -> None:
        """Repair the cluster and wait until all voters have caught up."""
        await self.clear_faults()
        await self.wait_converged()
