"""Brings a move to one moment and holds it there, until it is let go.

Nothing in the product knows of it: what would take the move further is lost on the network, or
waits for a process that stands still.
"""

from __future__ import annotations

from collections.abc import Callable

from blixard.model.operation import OperationState
from blixard.model.vm import Vm
from tests.system.lab.moves.cluster import Stand, until
from tests.system.lab.moves.host import Host
from tests.system.lab.moves.matrix import Moment
from tests.system.lab.moves.traffic import LIBVIRT

LIBVIRTD = "/usr/sbin/libvirtd"
DAEMON = "/usr/bin/blixardd"


class Held:
    """A move of a VM from `source` to `target`, which `begin` starts."""

    def __init__(self, stand: Stand, vm: Vm, source: Host, target: Host) -> None:
        self._stand = stand
        self._vm = vm
        self._source = source
        self._target = target
        self._let_go: list[Callable[[], object]] = []
        self.operation = ""

    def begin(self, moment: Moment) -> None:
        """Returns when the move is there."""
        if moment is Moment.PREPARING:
            self._stop(self._target, LIBVIRTD)
        else:
            self._stand.holds.heal()  # and forget the connections of old
            self._let_go.append(self._stand.holds.heal)
        begun = self._stand.ask().migrate_vm(self._vm.spec.name, self._target.name)
        self.operation = begun.id
        if moment is Moment.PREPARING:
            ticket = f"/run/blixard/permits/{self._vm.uuid}.{begun.id}"
            until(self._target.path(ticket).exists, "the target makes ready")
            return
        self._transfer()
        if moment is Moment.TRANSFERRING:
            return
        wires, port = self._stand.holds, self._libvirt_port()
        # libvirt says nothing on its connection until the guest has been sent.
        lose = wires.lose_sent if moment is Moment.SWITCHING else wires.lose_answers
        wires.heal()
        lose(self._source, port)
        if moment is Moment.SWITCHING:
            until(lambda: self._is_paused(self._source), "the guest stands still at the source")
            return
        until(self._is_whole, "the guest is whole at the target")
        if moment is Moment.COMPLETING:
            self._stop(self._target, DAEMON)
            wires.heal()
            until(lambda: self._state() is OperationState.COMPLETING, "the permit moves")

    def let_go(self) -> None:
        """Hold it no more."""
        while self._let_go:
            self._let_go.pop()()

    def _transfer(self) -> None:
        """Let it come to where libvirt has talked to the target's, and the disks are to follow."""
        wires, source = self._stand.holds, self._source
        until(lambda: len(wires.ports(source)) > LIBVIRT, "the source reaches the target")
        wires.lose_new_ones(source)
        until(lambda: len(wires.ports(source)) > LIBVIRT + 1, "the disks are to follow")

    def _stop(self, host: Host, process: str) -> None:
        host.halt(process)
        self._let_go.append(lambda: host.go_on(process))

    def _state(self) -> OperationState | None:
        found = self._stand.operation(self.operation)
        return None if found is None else found.state

    def _is_paused(self, host: Host) -> bool:
        return host.run("virsh", "domstate", self._vm.uuid, check=False).strip() == "paused"

    def _is_whole(self) -> bool:
        """libvirt defines the guest at the target last."""
        listed = self._target.run("virsh", "list", "--persistent", "--state-paused", "--uuid")
        return self._vm.uuid in listed

    def _libvirt_port(self) -> int:
        """Of the source's libvirt, which talks to the target's."""
        return self._stand.holds.ports(self._source)[LIBVIRT]
