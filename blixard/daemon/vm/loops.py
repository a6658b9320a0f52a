"""Runs the control loops for a node's VMs and volumes once the hypervisor is available."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

from blixard.config.settings import Settings
from blixard.daemon.host import facts as host
from blixard.hypervisor.contract.tunnels import Tunnels
from blixard.hypervisor.host.layout import Layout
from blixard.hypervisor.networks.forwarding import Forwarding
from blixard.images.store import ImageStore
from blixard.model.operation import OperationRecord
from blixard.model.record import VmRecord
from blixard.reconcile.host.autostart_loop import BootLoop
from blixard.reconcile.host.disk_space_loop import RoomLoop, RoomPorts
from blixard.reconcile.host.nat_loop import NatLoop
from blixard.reconcile.host.start_without_quorum import LoneStarts
from blixard.reconcile.migration.loop import MigrationLoop
from blixard.reconcile.migration.ports import Ask, MigrationPorts
from blixard.reconcile.ports import Ports
from blixard.reconcile.replication.old_disk_loop import OldDiskLoop
from blixard.reconcile.replication.ports import StandbyPorts
from blixard.reconcile.replication.source_loop import ProtectLoop
from blixard.reconcile.replication.target_loop import HolderLoop
from blixard.reconcile.vm.loop import ReconcileLoop
from blixard.reconcile.volumes.loop import VolumeLoop


class VmWork:
    """The node's VM and volume loops. After `start`, the VM loops wait for quorum.

    :param on_failure: called on an unexpected exception in a loop.
    """

    def __init__(
        self,
        settings: Settings,
        ports: Ports,
        *,
        standbys: StandbyPorts,
        images: ImageStore,
        tunnels: Tunnels,
        ask: Ask,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        data, limits = Path(settings.node.data_dir), settings.migration
        self._ports = ports
        self._permits = ports.permits
        self._volumes = VolumeLoop(ports, on_failure=on_failure)
        self._vms = ReconcileLoop(ports, on_failure=on_failure)
        self._migrations = MigrationLoop(
            MigrationPorts(
                vms=ports,
                guests=ports.backend,
                ask=ask,
                tunnels=tunnels,
                permits=ports.permits,
                at_once=limits.at_once,
                cluster_at_once=limits.cluster_at_once,
                mib_per_second=limits.max_mib_per_second,
                stop_timeout_seconds=settings.vm.stop_timeout_seconds,
            ),
            on_failure=on_failure,
        )
        self._vms.on_change = self._migrations.changed
        self._protect = ProtectLoop(standbys, on_failure=on_failure)
        self._holder = HolderLoop(standbys, on_failure=on_failure)
        self._boot = BootLoop(
            ports,
            boot_id=host.boot_id(),
            note=data / "boot.json",
            begin=self._begin,
            ring=self._vms.ring,
            on_failure=on_failure,
        )
        self._nat = NatLoop(
            ports,
            Forwarding(settings.vm.nat_network),
            beyond_loopback=settings.vm.forward_beyond_loopback,
            ring=self._vms.ring,
            on_failure=on_failure,
        )
        self._old_disks = OldDiskLoop(ports, Layout(data), on_failure=on_failure)
        self._alone = LoneStarts(ports, data / "alone.json", on_failure=on_failure)
        self._room = RoomLoop(
            RoomPorts(
                node=ports.node,
                state=ports.state,
                watch=ports.watch,
                propose=ports.propose,
                images=images,
                files=data,
            ),
            on_failure=on_failure,
        )

    def start(self) -> None:
        """Start the loops. The engine must have started, and the backend must be open."""
        self._permits.open()
        self._boot.start()
        self._alone.start()
        self._old_disks.start()
        self._volumes.start()
        self._room.start()
        self._nat.start()
        self._holder.start()

    def _begin(self) -> None:
        self._vms.start()
        self._migrations.start()
        self._protect.start()

    async def admit(self, operation: OperationRecord) -> bytes:
        """As MigrationLoop.admit."""
        return await self._migrations.admit(operation)

    async def end_guest(self, uuid: str) -> None:
        """Power a guest off after its worker's current step. Do nothing if there is no domain."""
        async with self._ports.hands.on(uuid):
            if await self._ports.backend.observe(uuid) is not None:
                await self._ports.backend.destroy(uuid)

    async def start_alone(self, vm: VmRecord, said: str) -> None:
        """As LoneStarts.start_vm."""
        await self._alone.start_vm(vm, said)

    async def close(self) -> None:
        """Stop all loops between steps, even if one fails.

        Guests keep running, except that replicated guests are shut down if the host is stopping.
        """
        async with AsyncExitStack() as stack:
            vms = (self._vms, self._migrations, self._boot, self._alone, self._old_disks)
            for part in (self._volumes, self._room, self._nat, *vms, self._holder, self._protect):
                stack.push_async_callback(part.close)
            has_guests = bool(self._protect.guests())
            if has_guests and await asyncio.to_thread(host.is_going_down):
                # Stop reporting first: a guest reported as off would stay off after the reboot.
                await self._vms.close()
                await self._protect.shut_guests_down()
