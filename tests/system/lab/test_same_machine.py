"""Migrations keep the machine. tests/system/e2e/test_same_machine.py has the other operations."""

from __future__ import annotations

import pytest

from blixard.model.vm import WaitCondition
from tests.hypervisor.agent_guests import IMAGE
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.vm.visible_machine import (
    SECONDS,
    create_with_history,
    guest_view,
    visible_machine,
)
from tests.system.lab.moves.cluster import lab_environment

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]


def test_live_and_offline_migration_define_the_same_machine() -> None:
    def machine_on(node: str) -> list[str]:
        vm = client.vm("fw")
        xml = env.hosts[node].run("virsh", "dumpxml", "--inactive", vm.uuid)
        return visible_machine(xml, vm.spec)

    with lab_environment("same-machine") as env:
        client = env.client()
        client.upload_image(IMAGE, "tiny", "1")
        create_with_history(client, "fw", "node1")
        original, seen = machine_on("node1"), guest_view(client, "fw")
        # QEMU cannot migrate a process from which an earlier `user` interface was removed.
        client.stop_vm("fw", force=True)
        client.wait_vm("fw", [WaitCondition.STOPPED], timeout_seconds=SECONDS)
        client.start_vm("fw")
        client.wait_vm("fw", [WaitCondition.RUNNING], timeout_seconds=SECONDS)
        for target in ("node2", "node3"):
            started = client.migrate_vm("fw", target)
            ended = client.wait_operation(started.id, timeout_seconds=SECONDS)
            assert client.vm("fw").node == target, ended.message
            assert machine_on(target) == original
            client.stop_vm("fw", force=True)
            client.wait_vm("fw", [WaitCondition.STOPPED], timeout_seconds=SECONDS)
        client.start_vm("fw")
        assert guest_view(client, "fw") == seen
