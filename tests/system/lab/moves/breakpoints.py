"""Holds a migration in a given phase until it is released.

The product has no test hooks for this. Instead, the packets that would advance the migration are
dropped, or the process that it waits for is suspended.
"""

from __future__ import annotations

from collections.abc import Callable

from blixard.model.operation import OperationState
from blixard.model.vm import Vm
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import LabEnvironment
from tests.system.lab.moves.host import Host
from tests.system.lab.moves.matrix import Phase

LIBVIRTD = "/usr/sbin/libvirtd"
DAEMON = "/usr/bin/blixardd"


class HeldMigration:
    """A migration of a VM from `source` to `target`, started by `begin`."""

    def __init__(self, env: LabEnvironment, vm: Vm, source: Host, target: Host) -> None:
        self._env = env
        self._vm = vm
        self._source = source
        self._target = target
        self._releases: list[Callable[[], object]] = []
        self._libvirt_position = 2 if any(disk.read_only for disk in vm.spec.disks) else 1
        """The position of libvirt's connection among the source's connections."""
        self.operation = ""

    def begin(self, phase: Phase) -> None:
        """Start the migration, and return when it has reached the phase."""
        if phase is Phase.PREPARING:
            self._stop(self._target, LIBVIRTD)
        else:
            self._env.breakpoint_filter.heal()  # also forgets earlier connections
            self._releases.append(self._env.breakpoint_filter.heal)
        operation = self._env.client().migrate_vm(self._vm.spec.name, self._target.name)
        self.operation = operation.id
        if phase is Phase.PREPARING:
            # The target asks libvirtd before it creates any file, so only its log shows the step.
            wait_until(
                lambda: self._target.run("journalctl", "--unit=blixardd", "--lines=100"),
                "the target is preparing",
                holds=lambda log: f"operation={operation.id} step=receive" in log,
            )
            return
        self._transfer()
        if phase is Phase.TRANSFERRING:
            return
        packet_filter, port = self._env.breakpoint_filter, self._libvirt_port()
        # libvirt sends nothing on its connection until the guest has been transferred.
        drop = packet_filter.drop_sent if phase is Phase.SWITCHING else packet_filter.drop_replies
        packet_filter.heal()
        drop(self._source, port)
        if phase is Phase.SWITCHING:
            wait_until(lambda: self._is_paused(self._source), "the guest is paused on the source")
            return
        wait_until(self._is_received, "the guest is complete on the target")
        if phase is Phase.COMPLETING:
            self._stop(self._target, DAEMON)
            packet_filter.heal()
            wait_until(
                lambda: self._state() is OperationState.COMPLETING, "the run permit is transferred"
            )

    def release(self) -> None:
        """Let the migration continue."""
        while self._releases:
            self._releases.pop()()

    def _transfer(self) -> None:
        """Advance until the two libvirtds have negotiated, and the disk transfer is next."""
        packet_filter, source = self._env.breakpoint_filter, self._source
        libvirt = self._libvirt_position
        wait_until(
            lambda: len(packet_filter.ports(source)) > libvirt, "the source reaches the target"
        )
        packet_filter.drop_new_connections(source)
        wait_until(
            lambda: len(packet_filter.ports(source)) > libvirt + 1, "the disk transfer starts"
        )

    def _stop(self, host: Host, process: str) -> None:
        host.suspend(process)
        self._releases.append(lambda: host.resume(process))

    def _state(self) -> OperationState | None:
        found = self._env.operation(self.operation)
        return None if found is None else found.state

    def _is_paused(self, host: Host) -> bool:
        return host.run("virsh", "domstate", self._vm.uuid, check=False).strip() == "paused"

    def _is_received(self) -> bool:
        """Defining the domain on the target is libvirt's last step."""
        listed = self._target.run("virsh", "list", "--persistent", "--state-paused", "--uuid")
        return self._vm.uuid in listed

    def _libvirt_port(self) -> int:
        """Return the source port of the connection between the two libvirtds."""
        return self._env.breakpoint_filter.ports(self._source)[self._libvirt_position]
