"""Live migration of an armed VM, between three daemons in one process."""

from __future__ import annotations

import pytest

from blixard.guard.files import GuardFiles
from blixard.model.operation import OperationState
from blixard.model.vm import VmState
from tests.daemon.ha.test_self_fencing import create_armed_vm, until_armed
from tests.support.clusters.operated import Host, OperatedCluster
from tests.support.simulation.host import SimulatedHost
from tests.support.waiting import until

pytestmark = pytest.mark.slow


def listed_guests(host: Host) -> frozenset[str]:
    """Return the guests in the instructions of a host's guard."""
    is_simulated = isinstance(host, SimulatedHost)
    files = host.guard if is_simulated else GuardFiles(host.root / "run", host.boot_id)
    try:
        instructions = files.read_instructions()
    except FileNotFoundError:
        return frozenset()
    return instructions.guarded | instructions.lost


async def test_arming_follows_a_vm_to_another_node_and_back(new_cluster: OperatedCluster) -> None:
    await new_cluster.start_voters(3)
    client = new_cluster.client
    uuid = await create_armed_vm(client, new_cluster.root, "node2")

    def listed_on() -> set[str]:
        return {name for name in ("node2", "node3") if uuid in listed_guests(new_cluster[name])}

    for target in ("node3", "node2"):
        started = await client.migrate_vm("web1", target)
        steps = [step async for step in client.follow_operation(started.id)]
        assert steps[-1].state is OperationState.COMPLETED, steps[-1]
        await until_armed(client, target)
        assert target in listed_on()

        async def has_left_the_source() -> bool:
            return len(listed_on()) == 1

        await until(has_left_the_source)
        assert (await client.vm("web1")).status.state is VmState.RUNNING
    await client.delete_vm("web1", force=True)

    async def is_unlisted() -> bool:
        return not listed_on()

    await until(is_unlisted)
