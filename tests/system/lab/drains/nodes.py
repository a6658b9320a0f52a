"""What a person at a host's shell has of a cluster's nodes."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress

from blixard.model.errors import BlixardError
from blixard.model.operation import OperationKind, OperationState
from blixard.model.placement import NodeState, PlacementRules
from blixard.model.taken import QEMU_MIB
from tests.system.lab.moves.cluster import MEMORY_MIB, NAMES, Stand, until
from tests.system.lab.moves.host import Host

WANTS_REBOOT = "/run/reboot-required"


def node_command(stand: Stand, asked: str, *words: str) -> subprocess.CompletedProcess[str]:
    """What ``blixard node`` on a host ends with; nobody is there to answer it."""
    return stand.lab.try_run("ssh", asked, shlex.join(("blixard", "node", *words)))


def done(stand: Stand, asked: str, *words: str) -> str:
    """What a command that has to succeed says."""
    ended = node_command(stand, asked, *words)
    assert ended.returncode == 0, f"blixard node {' '.join(words)}: {ended.stdout}{ended.stderr}"
    return ended.stdout + ended.stderr


def refused(stand: Stand, asked: str, *words: str) -> str:
    """What a command that has to fail says."""
    ended = node_command(stand, asked, *words)
    assert ended.returncode, f"blixard node {' '.join(words)} ought to fail: {ended.stdout}"
    return ended.stdout + ended.stderr


def states(stand: Stand) -> dict[str, NodeState]:
    """Whether each node takes VMs."""
    return {node.name: node.state for node in stand.whoever.nodes().nodes}


def is_moving(stand: Stand, kind: OperationKind = OperationKind.DRAIN_NODE) -> bool:
    """Whether a guest is on its way for an operation of this kind."""
    with suppress(BlixardError):
        running = stand.whoever.operations(running=True)
        whole = {one.id for one in running if one.kind is kind}
        return any(
            one.part_of in whole and one.state is OperationState.TRANSFERRING for one in running
        )
    return False


def boots_of(stand: Stand) -> dict[str, str]:
    """Which boot of each host this is; '' while it is off."""
    ask = ("cat", "/proc/sys/kernel/random/boot_id")
    return {name: host.run(*ask, check=False) for name, host in stand.hosts.items()}


def ask_for_reboot(stand: Stand, names: Iterable[str]) -> dict[str, str]:
    """As a package does that needs one; `boots_of` before it."""
    for name in names:
        stand.hosts[name].path(WANTS_REBOOT).touch()
    return boots_of(stand)


def booted(stand: Stand, before: Mapping[str, str]) -> list[str]:
    """The hosts that have booted since `boots_of` said what it was before."""
    return [name for name, boot in boots_of(stand).items() if boot != before[name]]


@contextmanager
def room_for(stand: Stand, guests: int) -> Iterator[None]:
    """Each host gives its guests so much memory that it has room for so many that count."""
    client, one = stand.whoever, MEMORY_MIB + QEMU_MIB
    rules = client.placement_rules().rules
    least = min(node.memory_mib for node in client.nodes().nodes)
    tight = PlacementRules(host_memory_mib=least - guests * one - one // 2)
    client.set_placement_rules(tight, ["host_memory_mib"])
    try:
        yield
    finally:
        client.set_placement_rules(rules, ["host_memory_mib"])


def guests_on(host: Host) -> int:
    """How many guests its hypervisor runs, whoever started them."""
    return len(host.run("virsh", "list", "--uuid").split())


def put_right(stand: Stand) -> None:
    """Every host is on and whole, no operation is under way, and every node takes VMs."""
    stand.tidy(None)
    stand.lead()
    client = stand.whoever
    for one in client.operations(running=True):
        with suppress(BlixardError):  # it is over by now, or part of another
            client.cancel_operation(one.id)
    until(lambda: not client.operations(running=True), "every operation is over")
    for name in NAMES:
        stand.hosts[name].path(WANTS_REBOOT).unlink(missing_ok=True)
        client.uncordon_node(name)
