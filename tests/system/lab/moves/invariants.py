"""What is wrong with a VM, its hosts and its operations: in the end, nothing may be."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

from blixard.hypervisor.host.migration_sockets import socket_paths
from blixard.model.errors import BlixardError
from blixard.model.operation import ENDED
from blixard.model.vm import Vm, VmState
from tests.system.lab.moves.cluster import Stand
from tests.system.lab.moves.faults import QEMU
from tests.system.lab.moves.guest import Logs, boots, written_twice
from tests.system.lab.moves.host import Host


def copies(logs: Logs) -> str:
    """Whether two copies of the guest ran at any time: '' where not."""
    twice = written_twice(logs.read())
    return f"TWO COPIES RAN: both wrote {len(twice)} numbers, first {min(twice)}" if twice else ""


def begun_anew(logs: Logs, before: int) -> str:
    """Whether a guest whose process was left alone has lost its memory: '' where not."""
    now = boots(logs.read())
    return "" if now == before else f"MEMORY LOST: the guest was booted {now - before} times more"


def problems(stand: Stand, name: str, operation: str) -> Iterator[str]:
    """What is not yet as it should be after a move, now that nothing is harmed any more."""
    try:
        one = stand.ask().operation(operation)
    except BlixardError as error:
        yield str(error)
        return
    if one.state not in ENDED:
        yield f"the operation is {one.state}: {one.message}"
        return
    yield from astray(stand, name)
    for host in stand.hosts.values():
        way = Path(socket_paths(name, operation).control).parent
        if host.path(str(way)).exists():
            yield f"{host.name}: sockets are left in {way}"


def astray(stand: Stand, *names: str) -> Iterator[str]:
    """Why VMs do not run once, each on the node that has it, with nothing of them elsewhere."""
    vms = list[Vm]()
    for name in names:
        try:
            vm = stand.whoever.vm(name)
        except BlixardError as error:
            yield str(error)
            continue
        if vm.status.state is VmState.RUNNING and not vm.status.message:
            vms.append(vm)
        else:
            yield f"{name} is shown as {vm.status.state} on {vm.node}: {vm.status.message}"
    for host in stand.hosts.values():
        try:
            yield from _at(host, vms)
        except (AssertionError, OSError) as error:
            yield f"{host.name} does not answer: {error}"


def _at(host: Host, vms: Iterable[Vm]) -> Iterator[str]:
    defined = host.run("virsh", "list", "--uuid", "--all").split()
    running = host.run("virsh", "list", "--uuid", "--state-running").split()
    commands = host.commands(QEMU)
    permits = sorted(path.name for path in host.path("/run/blixard/permits").iterdir())
    for vm in vms:
        uuid, here = vm.uuid, vm.node == host.name
        processes = sum(uuid in command for command in commands)
        if here:
            if uuid not in running:
                yield f"{host.name}: the domain of {vm.spec.name} does not run"
            if processes != 1:
                yield f"{host.name}: {processes} processes of {vm.spec.name}"
        elif uuid in defined or processes:
            yield f"{host.name}: a domain of {vm.spec.name} is left ({processes} processes)"
        if host.path(f"/var/lib/blixard/vms/{uuid}").exists() is not here:
            what = "no files" if here else "files are left"
            yield f"{host.name}: {what} of {vm.spec.name}"
        if (found := [one for one in permits if uuid in one]) != [uuid] * here:
            yield f"{host.name}: permits {found} of {vm.spec.name}"
