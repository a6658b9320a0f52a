"""One cell: a move is brought to its moment, harmed, made good, and looked at."""

from __future__ import annotations

import time
from contextlib import suppress

from blixard.model.errors import BlixardError
from blixard.model.operation import ENDED
from blixard.model.vm import Vm
from tests.system.lab.moves.breakpoints import DAEMON, LIBVIRTD, Held
from tests.system.lab.moves.cluster import NAMES, WITNESS, Late, Stand, until
from tests.system.lab.moves.faults import strike
from tests.system.lab.moves.guest import Logs, boots
from tests.system.lab.moves.invariants import begun_anew, copies, problems
from tests.system.lab.moves.matrix import Cell, Harm, Moment, Part, loses_memory

LASTS_SECONDS = 9.0
"""So long a harm lasts, if the operation does not end before: longer than a peer may be silent."""
CLEANS_UP_SECONDS = 5.0
"""A node that has just started removes in less what is not to be there."""


def attempt(stand: Stand, vm: Vm, cell: Cell) -> Vm:
    """Go through one cell; the VM as it is afterwards. :raises AssertionError: what is wrong."""
    stand.lead()
    source = stand.hosts[vm.node]
    target = next(stand.hosts[name] for name in NAMES if name not in {WITNESS, vm.node})
    with Logs(stand.hosts.values(), vm.uuid) as logs:
        before = boots(logs.read())
        held = Held(stand, vm, source, target)
        try:
            held.begin(cell.moment)
            make_good = strike(stand, cell, source, target)
        finally:
            held.let_go()
        try:
            if cell.part is Part.SOURCE_HOST and cell.moment is Moment.ANSWER:
                _waits(stand, vm, cell, held.operation, target.name)
            else:
                _lasts(stand, cell, held.operation)
        finally:
            make_good()
        _recovers(stand, vm, held.operation)
        written = logs.count()
        until(lambda: logs.count() > written, "the guest counts on")
        assert not (wrong := copies(logs)), wrong
        if not loses_memory(cell):
            assert not (wrong := begun_anew(logs, before)), wrong
    vm = stand.ask().vm(vm.spec.name)
    again = stand.move(vm, target.name if vm.node == source.name else source.name)
    _recovers(stand, vm, again)
    return stand.ask().vm(vm.spec.name)


def _lasts(stand: Stand, cell: Cell, operation: str) -> None:
    """Until the operation is over, or long enough."""
    asked = NAMES[0] if cell.part is Part.LEADER else WITNESS

    def is_over() -> bool:
        found = stand.operation(operation, asked)
        return found is not None and found.state in ENDED

    with suppress(Late):
        until(is_over, "the operation ends", LASTS_SECONDS)


def _waits(stand: Stand, vm: Vm, cell: Cell, operation: str, target: str) -> None:
    """The guest is whole at the target, which cannot know whether it may run, and keeps it so."""
    host = stand.hosts[target]

    def is_kept() -> bool:
        found = stand.operation(operation)
        shown = found is not None and found.message.startswith(f"whole on {target}")
        return shown and vm.uuid in host.run("virsh", "list", "--state-paused", "--uuid")

    until(is_kept, f"the guest is shown as whole on {target}")
    host.kill(DAEMON)  # who comes after does not know why it stands there
    until(lambda: _answers(stand, target), f"{target} answers again")
    host.kill(LIBVIRTD)
    time.sleep(CLEANS_UP_SECONDS)
    assert is_kept(), f"{target} did not keep the guest"
    if cell.harm is Harm.LOSE:

        def is_resolved() -> bool:
            try:
                stand.ask().resolve_operation(operation, host_is_off=True)
            except BlixardError:  # the source has not been silent for long enough
                return False
            return True

        until(is_resolved, "a person can say that the source's host is off")
        until(lambda: vm.uuid in host.run("virsh", "list", "--state-running", "--uuid"), "it runs")


def _answers(stand: Stand, name: str) -> bool:
    try:
        return bool(stand.ask(name).list_vms())
    except BlixardError:
        return False


def _recovers(stand: Stand, vm: Vm, operation: str) -> None:
    found: list[str] = []

    def is_whole() -> bool:
        found[:] = problems(stand, vm.spec.name, operation)
        return not found

    try:
        until(is_whole, "everything is well")
    except Late as late:
        raise AssertionError("; ".join(found)) from late
