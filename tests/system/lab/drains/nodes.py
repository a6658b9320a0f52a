"""Node commands and host state, as an operator sees them in a host's shell."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress

from blixard.model.errors import BlixardError
from blixard.model.operation import OperationKind, OperationState
from blixard.model.placement import NodeState, PlacementRules
from blixard.model.replicated.resource_usage import QEMU_MIB
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import MEMORY_MIB, NAMES, LabEnvironment
from tests.system.lab.moves.host import Host

REBOOT_REQUIRED = "/run/reboot-required"


def node_command(
    env: LabEnvironment, host_name: str, *args: str
) -> subprocess.CompletedProcess[str]:
    """Run ``blixard node`` on a host, without interactive input."""
    return env.lab.try_run("ssh", host_name, shlex.join(("blixard", "node", *args)))


def expect_success(env: LabEnvironment, host_name: str, *args: str) -> str:
    """Run a command that must succeed, and return its output."""
    result = node_command(env, host_name, *args)
    assert result.returncode == 0, f"blixard node {' '.join(args)}: {result.stdout}{result.stderr}"
    return result.stdout + result.stderr


def expect_failure(env: LabEnvironment, host_name: str, *args: str) -> str:
    """Run a command that must fail, and return its output."""
    result = node_command(env, host_name, *args)
    assert result.returncode, f"blixard node {' '.join(args)} did not fail: {result.stdout}"
    return result.stdout + result.stderr


def states(env: LabEnvironment) -> dict[str, NodeState]:
    """Return the state of each node."""
    return {node.name: node.state for node in env.cluster_client.nodes().nodes}


def is_migrating(env: LabEnvironment, kind: OperationKind = OperationKind.DRAIN_NODE) -> bool:
    """Return whether a migration for an operation of this kind is transferring."""
    with suppress(BlixardError):
        running = env.cluster_client.operations(running=True)
        parents = {item.id for item in running if item.kind is kind}
        return any(
            item.part_of in parents and item.state is OperationState.TRANSFERRING
            for item in running
        )
    return False


def boot_ids(env: LabEnvironment) -> dict[str, str]:
    """Return the boot ID of each host, or '' for a host that is off."""
    command = ("cat", "/proc/sys/kernel/random/boot_id")
    return {name: host.run(*command, check=False) for name, host in env.hosts.items()}


def ask_for_reboot(env: LabEnvironment, names: Iterable[str]) -> dict[str, str]:
    """Mark hosts as needing a reboot, as a package does. Return the current boot IDs."""
    for name in names:
        env.hosts[name].path(REBOOT_REQUIRED).touch()
    return boot_ids(env)


def rebooted_hosts(env: LabEnvironment, before: Mapping[str, str]) -> list[str]:
    """Return the hosts whose boot ID differs from `before`."""
    return [name for name, boot in boot_ids(env).items() if boot != before[name]]


@contextmanager
def capacity_for(env: LabEnvironment, guests: int) -> Iterator[None]:
    """Limit each host's capacity to the given number of counting guests."""
    client, per_guest = env.cluster_client, MEMORY_MIB + QEMU_MIB
    rules = client.placement_rules().rules
    least = min(node.memory_mib for node in client.nodes().nodes)
    tight = PlacementRules(host_memory_mib=least - guests * per_guest - per_guest // 2)
    client.set_placement_rules(tight, ["host_memory_mib"])
    try:
        yield
    finally:
        client.set_placement_rules(rules, ["host_memory_mib"])


def guests_on(host: Host) -> int:
    """Count the running domains of a host, including unmanaged domains."""
    return len(host.run("virsh", "list", "--uuid").split())


def reset_cluster(env: LabEnvironment) -> None:
    """Restore all hosts, cancel running operations, and uncordon every node."""
    env.reset(None)
    env.make_witness_leader()
    client = env.cluster_client
    for operation in client.operations(running=True):
        with suppress(BlixardError):  # the operation has ended, or is part of another operation
            client.cancel_operation(operation.id)
    wait_until(lambda: not client.operations(running=True), "every operation has ended")
    for name in NAMES:
        env.hosts[name].path(REBOOT_REQUIRED).unlink(missing_ok=True)
        client.uncordon_node(name)
