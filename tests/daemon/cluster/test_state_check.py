"""A node whose state differs is reported, and the advised command repairs the node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from uuid import uuid4

import pytest

from blixard.client import Client
from blixard.hypervisor.host.layout import Layout
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.problem import Problem
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.state.nodes.state_backup import unpack
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import blixard, free_address
from tests.support.clusters.etcd import etcd
from tests.support.clusters.state_checks import FREQUENT_CHECKS, assert_equal_states
from tests.support.programs.daemon import AFTER_IMPORTS, DaemonProcess
from tests.support.remedies import advised_commands
from tests.support.waiting import is_unavailable, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(900)]

FAULTY_RULE = """
import blixard.services.cluster.resync as resync, blixard.state.machine as machine
def apply(state, command, correct=machine.apply):
    result = correct(state, command)
    return (state, result.outcome) if "not on NODE." in repr(command.body) else result
machine.apply, resync.PART_BYTES = apply, 2000
"""
"""A prelude with which a node ignores some commands. The small parts prolong a resync."""


def host(daemons: Daemons, name: str, settings: dict[str, str]) -> DaemonProcess:
    settings = {"cluster.bind_address": free_address(), **settings}
    prelude = AFTER_IMPORTS + FREQUENT_CHECKS + FAULTY_RULE.replace("NODE", name)
    return daemons(name=name, settings=settings, prelude=prelude)


async def join(
    first: DaemonProcess, node: DaemonProcess, role: MemberRole = MemberRole.VOTER
) -> None:
    with Client(first.endpoint) as client:
        (node.root / "token").write_text(client.create_enrolment(role=role)[0])
    node.settings["cluster.join"] = first.ready["https"]
    node.settings["cluster.join_token_file"] = str(node.root / "token")
    await asyncio.to_thread(node.start)


def create_vm(client: Client, name: str, description: str = "") -> str:
    spec = VmSpec(
        name=name, disk_mib=8, memory_mib=64, boot_order=("network",), description=description
    )
    vm = client.create_vm(spec, power=Power.RUNNING, on_node="n1")
    client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=600.0)
    return vm.uuid


def wait_for_problems(client: Client, holds: Callable[[list[Problem]], object]) -> list[Problem]:
    return wait_until(
        lambda: [p for p in client.problems().problems if p.kind == "state_diverged"],
        holds=holds,
        ignore=is_unavailable,
        poll_seconds=0.5,
    )


async def repair(client: Client, nodes: list[DaemonProcess], name: str) -> Path:
    """Run the remedy while the state keeps changing. Return the file with the old state."""
    (problem,) = wait_for_problems(client, lambda found: [p.node for p in found] == [name])
    assert problem.detail.endswith("these tables differ: vms")
    (command,) = advised_commands(problem.remedy)
    resync = asyncio.get_running_loop().run_in_executor(None, blixard, nodes[1], *command)
    while not resync.done():
        await asyncio.to_thread(client.create_token, uuid4().hex, Role.VIEWER)
        await asyncio.wait([resync], timeout=0.3)
    old_state_file = Path(resync.result()["old_state_file"])
    await assert_equal_states(nodes)
    return old_state_file


async def test_leader_agent_and_witness_are_repaired(daemons: Daemons) -> None:
    nodes = [host(daemons, name, {}) for name in ("n1", "n2", "a1")]
    nodes.append(host(daemons, "w", {"node.witness": "true"}))
    n1, n2, agent, witness = nodes
    n1.start()
    with Client(n1.endpoint) as client:
        await asyncio.gather(join(n1, n2), join(n1, agent, MemberRole.AGENT))
        await join(n1, witness)
        create_vm(client, "web")
        await assert_equal_states(nodes)
        for name in ("a1", "w"):
            client.update_vm(VmSpec(name="web", description=f"not on {name}."))
            await repair(client, nodes, name)

        uuid = create_vm(client, "unknown", "not on n2. not on a1. not on w.")
        old_state = unpack((await repair(client, nodes, "n1")).read_bytes())
        assert uuid in old_state.vms
        assert [vm.spec.name for vm in client.list_vms()] == ["web"]
        events = client.audit_events(method="MemberService/ResyncState")
        assert [event.resource for event in events] == ["node/a1", "node/w", "node/n1"]

        for node in (agent, n1):
            node.kill()
            node.start()
        await assert_equal_states(nodes)
        wait_for_problems(client, lambda found: not found)
        assert Layout(n1.data_dir).vm(uuid).disk.exists(), "the only copy of the disk is kept"
        assert client.verify_audit().whole

        agent.kill()
        for source, message in (("n1", "not another member"), ("a1", "n1 is unchanged")):
            with pytest.raises(BlixardError, match=message):
                client.resync_state("n1", source)


async def test_repair_replaces_a_wrong_snapshot_in_etcd(daemons: Daemons, tmp_path: Path) -> None:
    with ExitStack() as stack:
        settings = {
            "consensus.engine": "etcd",
            "consensus.etcd.endpoints": ",".join(stack.enter_context(etcd(tmp_path)).endpoints),
            "consensus.snapshot_every_entries": "2",
        }
        nodes = [host(daemons, name, settings) for name in ("n1", "n2", "n3")]
        nodes[0].start()
        for node in nodes[1:]:
            await join(nodes[0], node)
        client = stack.enter_context(Client(nodes[0].endpoint))
        create_vm(client, "web")
        client.update_vm(VmSpec(name="web", description="not on n1."))
        await repair(client, nodes, "n1")
        nodes[2].kill()
        nodes[2].start()
        await assert_equal_states(nodes)
        assert client.vm("web").spec.description == "not on n1."
        wait_for_problems(client, lambda found: not found)
