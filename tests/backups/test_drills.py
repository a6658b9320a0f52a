"""Restore drills: their verdicts, their isolation, their cleanup and their schedule."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.client.aio import AsyncClient
from blixard.hypervisor.contract.backend import Accelerator
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.drill import DrillSchedule
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import Operation, OperationKind, OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import SetVmRetention
from blixard.model.replicated.records import VmRecord
from blixard.model.schedule import BackupScheduleSpec
from blixard.model.vm import NicSpec, VmSpec, WaitCondition
from blixard.reconcile.vm.domain import build_domain
from blixard.scheduler.backup.drills import next_drill
from blixard.services.backup import drill_host
from blixard.services.base.node_context import NodeContext
from blixard.state import codec
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backup_operations import client_of, problems
from tests.support.vm.backups import (
    back_up,
    disks,
    expect_error,
    list_backups,
    store_files,
    store_path,
)
from tests.support.vm.live_copies import hold
from tests.system.permissions.test_actions import set_policy

_S = OperationState
NEVER_PRINTED = "no guest prints this"
FAILED_DRILL = {("drill_failed", "vm/web1")}


@pytest.fixture
async def client(node: InProcessNode) -> AsyncClient:
    await back_up(node)
    return client_of(node)


async def drill(client: AsyncClient, **options: Any) -> Operation:
    return await client.wait_operation((await client.drill_vm_backup("web1", **options)).id)


async def start_endless_drill(node: InProcessNode, client: AsyncClient) -> VmRecord:
    """Start a drill that keeps waiting for its guest, and return the temporary VM."""
    operation = await client.drill_vm_backup("web1", console_text=NEVER_PRINTED)
    name = f"drill-{operation.id}"
    await node.until(lambda: node.state.vm(name) is not None)
    await node.wait(name, WaitCondition.RUNNING)
    return node.vm(name)


async def until_removed(node: InProcessNode) -> None:
    await node.until(lambda: (len(node.state.vms), list(node.state.volumes)) == (1, ["data"]))
    assert not node.state.deleted_vms


async def test_a_passed_drill_shows_on_the_backup_and_leaves_nothing_behind(
    node: InProcessNode, client: AsyncClient
) -> None:
    await node.propose(SetVmRetention(seconds=3600))
    operation = await drill(client, console_text="booted", command=["true"])
    assert (operation.state, operation.message) == (_S.COMPLETED, "")
    assert (len(node.state.vms), list(node.state.volumes)) == (1, ["data"])
    assert not node.state.deleted_vms
    (backup,) = (await list_backups(node)).backups
    assert backup.drill == operation.drill
    assert backup.drill
    assert backup.drill.passed
    assert backup.drill.restore_ms > 0
    assert codec.decode(codec.encode(node.state)).drills == node.state.drills
    metrics = (await node.pipeline.metrics_text(node.pipeline.unix_principal(0))).decode()
    assert 'blixard_backup_drill_passed{tenant="default",vm="web1"} 1.0' in metrics
    seconds = backup.drill.restore_ms / 1000
    assert f'drill_restore_seconds{{tenant="default",vm="web1"}} {seconds}' in metrics


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"console_text": NEVER_PRINTED, "timeout_seconds": 1}, "the guest did not boot"),
        ({"command": ["sh", "-c", "echo secret; exit 3"]}, "the command sh exited with code 3"),
        ({"command": ["missing"]}, "the command missing failed"),
    ],
)
async def test_a_failed_drill_is_one_problem_until_a_drill_passes(
    node: InProcessNode, client: AsyncClient, options: dict[str, Any], message: str
) -> None:
    operation = await drill(client, **options)
    assert operation.state is _S.FAILED
    assert operation.message.startswith(message)
    assert "secret" not in operation.message
    await until_removed(node)
    assert await problems(node) == await problems(node, ("default",)) == FAILED_DRILL
    assert not await problems(node, ("acme",))
    assert (await drill(client)).state is _S.COMPLETED
    assert not await problems(node)


async def test_a_damaged_backup_fails_its_drill(node: InProcessNode, client: AsyncClient) -> None:
    for pack in store_files(store_path(node), "packs"):
        data = bytearray(pack.read_bytes())
        data[len(data) // 2] ^= 0xFF
        pack.chmod(0o600)
        pack.write_bytes(data)
    assert "cannot be restored" in (await drill(client)).message
    assert await problems(node) == FAILED_DRILL


async def test_the_temporary_vm_is_an_isolated_copy_that_cannot_be_changed(
    node: InProcessNode, client: AsyncClient
) -> None:
    schedule = BackupScheduleSpec(name="all", all_vms=True, every_seconds=3600, paused=True)
    await client.set_backup_schedule(schedule)
    vm = await start_endless_drill(node, client)
    assert disks(node, vm.name) == disks(node)
    assert (vm.spec.labels, vm.sealed_user_data) == ({}, UNSET)
    assert [(nic.network, nic.address) for nic in vm.spec.nics] == [("user", UNSET)]
    assert [found.name for found in (await client.backup_schedule("all")).vms] == ["web1"]
    for call in (
        node.apply(vm.name, memory_mib=128),
        client.stop_vm(vm.name),
        client.clone_vm(vm.name, VmSpec(name="escape")),
        back_up(node, vm.name),
    ):
        assert (await expect_error(call)).code is Code.FAILED_PRECONDITION
    assert "drill-" not in (await client.export_playbook()).playbook
    await set_policy(
        node,
        'forbid (principal, action == Action::"VmService/ExecInVm", resource) '
        'when { resource.labels.contains("team=shop") };',
    )
    operator = client_of(node, Role.OPERATOR)
    for call in (
        anext(operator.exec_vm(vm.name, ["true"])),
        operator.drill_vm_backup("web1", command=["true"]),
    ):
        assert (await expect_error(call)).code is Code.PERMISSION_DENIED


async def test_the_guest_of_a_drill_keeps_its_mac_and_static_addresses(
    node: InProcessNode, client: AsyncClient
) -> None:
    await node.apply(nics=(NicSpec("lan", static_addresses=("192.0.2.21/24",)),))
    await back_up(node)
    mac = node.vm("web1").spec.nics[0].mac
    vm = await start_endless_drill(node, client)
    domain = build_domain(vm, VmFiles(Path("/var/lib/blixard/vms/a")), Path("/var/lib/image"), "")
    assert [(nic.network, nic.isolated_mac) for nic in domain.nics] == [("user", mac)]
    assert domain.nics[0].mac != mac and not domain.links_down
    assert domain.seed and mac in domain.seed.network_config
    assert "192.0.2.21/24" in domain.seed.network_config
    xml = domain_xml(domain, Accelerator.TCG, CacheMode.NONE)
    assert "user,id=isolated0,restrict=on" in xml and 'value="isolated0"' in xml


@pytest.mark.parametrize("event", ["cancel", "drain", "delete", "restart"])
async def test_an_interrupted_drill_removes_its_vm_and_has_no_verdict(
    node: InProcessNode, client: AsyncClient, event: str
) -> None:
    vm = await start_endless_drill(node, client)
    assert vm.drill
    if event == "cancel":
        await client.cancel_operation(vm.drill.operation)
    elif event == "drain":
        await client.stop_vm("web1", force=True)
        await node.wait("web1", WaitCondition.STOPPED)
        await client.drain_node("n1")
    elif event == "delete":
        await client.delete_vm(vm.name, force=True)
    else:
        await node.stop()
        await node.start()
    operation = await client_of(node).wait_operation(vm.drill.operation)
    assert operation.state is (_S.CANCELLED if event in {"cancel", "drain"} else _S.FAILED)
    await until_removed(node)
    assert not node.state.drills


async def test_a_node_that_cannot_start_guests_does_not_condemn_the_backup(
    node: InProcessNode, client: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(drill_host, "START_SECONDS", 0.1)
    hold(node, "start")
    assert "the drill has no result" in (await drill(client, timeout_seconds=1)).message
    assert not node.state.drills


@pytest.mark.parametrize("fault", ["has_disk_error", "agent_connected", "shutdown"])
async def test_a_timeout_that_the_host_explains_does_not_condemn_the_backup(
    node: InProcessNode, client: AsyncClient, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    async def time_out(node_ctx: NodeContext, request: r.WaitVmRequest) -> None:
        await node.runtime.vm_loops.stop_reconciling()
        vm, backend = node.vm(request.name), node_ctx.hypervisor()
        await node.propose(
            c.ReportVm(uuid=vm.uuid, report=replace(vm.report, agent_connected=False))
        )
        observed = replace(
            await backend.observe(vm.uuid),
            has_disk_error=fault == "has_disk_error",
            agent_connected=fault == "agent_connected",
        )
        monkeypatch.setattr(backend, "observe", AsyncMock(return_value=observed))
        if fault == "shutdown":
            await node.runtime.shutdown_report_loop.report(is_shutting_down=True)
        raise BlixardError(Code.DEADLINE_EXCEEDED, "timed out")

    monkeypatch.setattr("blixard.services.backup.drill.wait_vm", time_out)
    operation = await drill(client)
    assert operation.state is _S.CANCELLED or "the drill has no result" in operation.message
    assert not node.state.drills


async def test_a_drill_respects_the_capacity_even_if_the_cluster_does_not_enforce_it(
    node: InProcessNode, client: AsyncClient
) -> None:
    spare_mib = node.state.nodes["n1"].memory_mib - node.vm("web1").spec.memory_mib
    rules = replace(
        node.state.placement_rules, enforced=False, memory_per_mille=1000, host_memory_mib=spare_mib
    )
    await node.propose(c.SetPlacementRules(rules=rules))
    error = await expect_error(client.drill_vm_backup("web1"))
    assert (error.code, error.reason) == (Code.RESOURCE_EXHAUSTED, Reason.NODE_FULL)


async def test_a_retry_and_a_dry_run_start_no_further_drill(
    node: InProcessNode, client: AsyncClient
) -> None:
    assert not (await client.drill_vm_backup("web1", dry_run=True)).id
    request, request_id = r.DrillVmBackupRequest("web1"), node.new_id()
    first, second = [
        await node.call("VmService/DrillVmBackup", request, request_id=request_id) for _ in range(2)
    ]
    assert first.operation.id == second.operation.id
    assert len(node.state.backup_operations) == 2
    await client.wait_operation(first.operation.id)


async def scheduled_drill(node: InProcessNode, client: AsyncClient, **checks: Any) -> Operation:
    """Create a schedule with drills, and return the drill of the schedule's first backup."""
    drills = DrillSchedule(every_seconds=86400, **checks)
    spec = BackupScheduleSpec(name="hourly", vms=("web1",), every_seconds=3600, drill=drills)
    await client.set_backup_schedule(spec)

    def drill_ids() -> list[str]:
        operations = node.state.backup_operations.values()
        return [found.id for found in operations if found.kind is OperationKind.DRILL_BACKUP]

    await node.until(lambda: bool(drill_ids()))
    return await client.wait_operation(drill_ids()[0])


@pytest.mark.parametrize("passes", [True, False])
async def test_a_schedule_drills_at_its_interval_and_after_a_failure(
    node: InProcessNode, client: AsyncClient, passes: bool
) -> None:
    operation = await scheduled_drill(node, client, command=("true" if passes else "false",))
    state, uuid = node.state, node.vm("web1").uuid
    (run,) = state.runs[uuid]
    assert (operation.schedule, operation.backup) == ("hourly", run.backup)
    assert await problems(node) == (set() if passes else FAILED_DRILL)

    def is_due_after(hours: int) -> bool:
        later = replace(run, backup="later", backup_ms=run.backup_ms + hours * 3_600_000)
        return next_drill(replace(state, runs=state.runs.insert(uuid, (later,))), "n1") is not None

    assert next_drill(state, "n1") is None
    assert (is_due_after(1), is_due_after(24)) == (not passes, True)


async def test_a_scheduled_drill_that_cannot_start_is_a_problem(
    node: InProcessNode, client: AsyncClient
) -> None:
    await node.propose(
        c.SetPlacementRules(rules=replace(node.state.placement_rules, memory_per_mille=1))
    )
    operation = await scheduled_drill(node, client)
    assert operation.message.startswith("the drill could not start")
    assert await problems(node) == {("drill_overdue", "vm/web1")}
    assert (await client.backup_schedule("hourly")).vms[0].drill_problem == operation.message
    assert next_drill(node.state, "n1") is None
