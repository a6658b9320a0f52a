"""Live migration of VMs with snapshots, between hosts with fake hypervisors."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.model.operation import MigrationWay, OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.vm import Firmware, Power, SnapshotState
from tests.reconcile.migration.test_migration import hosts
from tests.support.clusters.in_process_hosts import Hosts

__all__ = ["hosts"]


async def snapshot(hosts: Hosts, uuid: str, name: str = "before") -> SnapshotRecord:
    revision = hosts.state.vms[uuid].revision
    hosts.commit(c.CreateVmSnapshot(uuid=uuid, expect_revision=revision, name=name))
    await hosts.until(
        lambda: hosts.state.vms[uuid].kept_snapshots[-1].state is not SnapshotState.CREATING
    )
    return hosts.state.vms[uuid].kept_snapshots[-1]


async def revert(hosts: Hosts, uuid: str) -> None:
    revision = hosts.state.vms[uuid].revision
    hosts.commit(
        c.RevertVm(uuid=uuid, expect_revision=revision, snapshot="before", power=Power.RUNNING)
    )
    await hosts.until(lambda: hosts.state.vms[uuid].settled)
    record = hosts.state.vms[uuid].kept_snapshots[0]
    assert (record.state, record.message) == (SnapshotState.READY, "")


def fail(operation: str, code: Code) -> Any:
    return lambda name, uuid: BlixardError(code, "injected") if name == operation else None


async def test_uefi_vm_with_a_tpm_is_snapshotted_drained_and_reverted(hosts: Hosts) -> None:
    vm = await hosts.vm(firmware=Firmware.UEFI, tpm=True)
    source = hosts["n1"].layout.vm(vm.uuid)
    for file in (source.nvram, source.tpm_state):
        file.write_bytes(b"old")
    await snapshot(hosts, vm.uuid)
    for file in (source.nvram, source.tpm_state):
        file.write_bytes(b"new")
    assert (await hosts.wait_finished(hosts.drain("n1"))).state is OperationState.COMPLETED
    (node,) = await hosts.running(vm.uuid)
    assert node != "n1"
    target = hosts[node].layout.vm(vm.uuid)
    assert (target.nvram.read_bytes(), target.tpm_state.read_bytes()) == (b"new", b"new")
    await revert(hosts, vm.uuid)
    assert (target.nvram.read_bytes(), target.tpm_state.read_bytes()) == (b"old", b"old")


@pytest.mark.parametrize("stage", ["send:disks", "send:switching", "send:answered"])
async def test_failed_migration_keeps_the_snapshots(hosts: Hosts, stage: str) -> None:
    vm = await hosts.vm()
    await snapshot(hosts, vm.uuid)
    hosts["n1"].faults.failure = fail(stage, Code.UNAVAILABLE)
    operation = await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert (operation.state, operation.message) == (OperationState.FAILED, "injected")
    await revert(hosts, vm.uuid)
    assert await hosts.running(vm.uuid) == ["n1"]


async def test_snapshots_are_not_reported_lost_while_they_cannot_be_restored(hosts: Hosts) -> None:
    vm = await hosts.vm()
    await snapshot(hosts, vm.uuid)
    hosts["n2"].faults.failure = fail("restore_snapshots", Code.RESOURCE_EXHAUSTED)
    operation = await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert (operation.state, operation.way) == (OperationState.COMPLETED, MigrationWay.LIVE)
    vm = hosts.state.vms[vm.uuid]
    hosts.commit(
        c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=vm.spec, power=Power.PAUSED)
    )
    await hosts.until(lambda: hosts.state.vms[vm.uuid].settled)
    hosts["n2"].faults.failure = fail("", Code.INTERNAL)
    await revert(hosts, vm.uuid)
