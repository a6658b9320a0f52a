"""The events that a check can observe."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blixard.hypervisor.fake.store import DomainRecord
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import Command
from blixard.schema.methods import Method
from blixard.state.cluster import ClusterState
from tests.support.simulation.host import SimulatedHost

if TYPE_CHECKING:
    from tests.system.sim.cluster.world import World


class Check:
    """Observes a run, and reports a violation with `World.fail`."""

    def __init__(self, world: World) -> None:
        self.world = world

    def on_command(self, command: Command, before: ClusterState, after: ClusterState) -> None:
        """Observe a successful command, once, before any node acts on it."""

    def on_guest_running(self, host: SimulatedHost, record: DomainRecord) -> None:
        """Observe a guest that was started, resumed or thawed."""

    def on_error(self, method: Method, error: BlixardError) -> None:
        """Observe a request that has failed."""

    def on_disk_read(self, key: str, version: int) -> None:
        """Observe the data that a guest or a backup has found on a disk."""

    def on_disk_write(self, key: str, version: int) -> None:
        """Observe the data that a guest has written."""
