"""The invariants of a VM, its hosts and its operations after a migration."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

from blixard.hypervisor.host import migration_tls
from blixard.hypervisor.host.migration_sockets import socket_paths
from blixard.model.errors import BlixardError
from blixard.model.operation import ENDED
from blixard.model.vm import Vm, VmState
from tests.system.lab.moves.cluster import LabEnvironment
from tests.system.lab.moves.faults import QEMU
from tests.system.lab.moves.guest import Logs, boots, written_twice
from tests.system.lab.moves.host import Host


def split_brain(logs: Logs) -> str:
    """Describe a split brain of the guest, or return '' if there was none."""
    twice = written_twice(logs.read())
    return (
        f"SPLIT BRAIN: two hosts printed {len(twice)} numbers, first {min(twice)}" if twice else ""
    )


def unexpected_reboots(logs: Logs, before: int) -> str:
    """Describe unexpected reboots of the guest, or return '' if there were none."""
    now = boots(logs.read())
    return "" if now == before else f"MEMORY LOST: the guest rebooted {now - before} times"


def problems(env: LabEnvironment, name: str, operation: str) -> Iterator[str]:
    """Yield the problems that remain after a migration, once all faults are undone."""
    try:
        record = env.client().operation(operation)
    except BlixardError as error:
        yield str(error)
        return
    if record.state not in ENDED:
        yield f"the operation is {record.state}: {record.message}"
        return
    yield from placement_problems(env, name)
    for host in env.hosts.values():
        directory = Path(socket_paths(name, operation).control).parent
        if host.path(str(directory)).exists():
            yield f"{host.name}: sockets are left in {directory}"
        for left in (str(migration_tls.DIRECTORY), "/run/blixard/migrations"):
            if names := [path.name for path in host.path(left).glob("*")]:
                yield f"{host.name}: {', '.join(names)} left in {left}"


def placement_problems(env: LabEnvironment, *names: str) -> Iterator[str]:
    """Yield problems unless each VM runs once, on its own node, with no leftovers elsewhere."""
    vms = list[Vm]()
    for name in names:
        try:
            vm = env.cluster_client.vm(name)
        except BlixardError as error:
            yield str(error)
            continue
        # Tests keep a VM on its node by requiring a label that no node has.
        is_kept = bool(vm.spec.placement.node_labels) and "lacks the label" in vm.status.message
        if vm.status.state is VmState.RUNNING and (is_kept or not vm.status.message):
            vms.append(vm)
        else:
            yield f"{name} is shown as {vm.status.state} on {vm.node}: {vm.status.message}"
    for host in env.hosts.values():
        try:
            yield from _host_problems(host, vms)
        except (AssertionError, OSError) as error:
            yield f"{host.name} does not respond: {error}"


def _host_problems(host: Host, vms: Iterable[Vm]) -> Iterator[str]:
    defined = host.run("virsh", "list", "--uuid", "--all").split()
    running = host.run("virsh", "list", "--uuid", "--state-running").split()
    commands = host.commands(QEMU)
    permits = sorted(path.name for path in host.path("/run/blixard/permits").iterdir())
    for vm in vms:
        uuid, is_owner = vm.uuid, vm.node == host.name
        processes = sum(uuid in command for command in commands)
        if is_owner:
            if uuid not in running:
                yield f"{host.name}: the domain of {vm.spec.name} does not run"
            if processes != 1:
                yield f"{host.name}: {processes} processes of {vm.spec.name}"
        elif uuid in defined or processes:
            yield f"{host.name}: a domain of {vm.spec.name} is left ({processes} processes)"
        if host.path(f"/var/lib/blixard/vms/{uuid}").exists() is not is_owner:
            what = "no files" if is_owner else "leftover files"
            yield f"{host.name}: {what} of {vm.spec.name}"
        if (found := [permit for permit in permits if uuid in permit]) != [uuid] * is_owner:
            yield f"{host.name}: permits {found} of {vm.spec.name}"
