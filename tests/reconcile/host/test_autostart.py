"""Which VMs start automatically after a host boot, and in which order."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest
from rpds import HashTrieMap

from blixard.model.image import ImageFormat
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.requests import PowerProgress
from blixard.model.tenant import stored as stored_tenant
from blixard.model.vm import Autostart, Power, PowerAction, VmSpec, VmState
from blixard.reconcile.host.autostart import (
    START_TIMEOUT_SECONDS,
    BootRecord,
    NextStarts,
    current_boot_record,
    plan_next_starts,
    prune_finished,
    wait_messages,
    without_vms,
)
from blixard.reconcile.host.cluster_start_order import ClusterStartOrder
from blixard.reconcile.host.power_progress import ProgressExchange
from blixard.reconcile.ports import ReconcilePorts
from blixard.state.cluster import ClusterState

SPEC = {"autostart", "autostart_order", "autostart_delay_seconds"}


def vm(
    name: str = "web1", state: VmState = VmState.RUNNING, done: int = 1, **fields: Any
) -> VmRecord:
    """:param done: 1 if the VM's only power request has been carried out, otherwise 0."""
    spec = VmSpec(name=name, **{field: fields.pop(field) for field in SPEC & fields.keys()})
    return VmRecord(
        name=name,
        uuid=name,
        spec=spec,
        node="n1",
        image="disk:1",
        image_sha256="ab" * 32,
        image_format=ImageFormat.RAW,
        disk_bytes=512,
        power_generation=1,
        report=VmReport(state=state, power_generation=done),
        **fields,
    )


@pytest.mark.parametrize(
    ("record", "due"),
    [
        (vm(), True),
        (vm(state=VmState.PAUSED), True),
        (vm(state=VmState.STOPPED), False),
        (vm(state=VmState.FAILED), False),
        (vm(state=VmState.STOPPED, autostart=Autostart.ALWAYS), True),
        (vm(autostart=Autostart.NEVER), False),
        (vm(deleting=True), False),
        (vm(state=VmState.CREATING, clone_of="other", autostart=Autostart.ALWAYS), False),
        # A stop request that was in progress takes precedence.
        (vm(done=0, power=Power.STOPPED), False),
        (vm(done=0, power=Power.STOPPED, autostart=Autostart.ALWAYS), False),
        # Start requests are repeated, because a late report may mark the old request as done.
        (vm(done=0, power=Power.RUNNING), True),
        (vm(done=0, power=Power.RUNNING, action=PowerAction.RESTART), True),
        (vm(done=0, power=Power.RUNNING, state=VmState.CREATING, autostart=Autostart.NEVER), True),
        # These requests do not apply to a stopped guest.
        (vm(done=0, power=Power.RUNNING, action=PowerAction.RESET), True),
        (vm(done=0, power=Power.PAUSED), True),
    ],
)
def test_vms_that_were_running_are_due_after_a_boot(record: VmRecord, due: bool) -> None:
    before = BootRecord(id="1")
    assert current_boot_record(ClusterState(), before, "2", [record]) == BootRecord(
        id="2", due={"web1": 1} if due else {}
    )
    assert current_boot_record(ClusterState(), before, "1", [record]) is before, (
        "only the daemon restarted"
    )


def test_nothing_is_due_without_a_previous_boot_record() -> None:
    assert current_boot_record(ClusterState(), None, "2", [vm()]) == BootRecord(id="2")


def test_second_boot_keeps_the_vms_that_are_still_due() -> None:
    """By the second boot, these VMs are reported as stopped."""
    late = vm("late", VmState.STOPPED)
    assert current_boot_record(
        ClusterState(), BootRecord(id="2", due={"late": 1}), "3", [late]
    ).due == {"late": 1}
    assert (
        current_boot_record(ClusterState(), BootRecord(id="2", due={"late": 0}), "3", [late]).due
        == {}
    ), "stopped by a caller since"


def test_only_vms_that_still_need_a_start_remain_due() -> None:
    boot = BootRecord(
        id="2", due=dict.fromkeys(("new", "ordered", "stopped", "on", "gone", "going"), 0)
    )
    boot.due["new"] = 1
    records = (
        vm("new"),
        start_requested("ordered"),
        vm("stopped", done=0, power=Power.STOPPED),  # stopped by a caller since the boot
        vm("on", power=Power.RUNNING),
        vm("going", deleting=True),
    )
    remaining = prune_finished(boot, {item.uuid: item for item in records})
    assert remaining == BootRecord(id="2", due={"new": 1, "ordered": 0})
    assert without_vms(remaining, ()) is remaining


def start_requested(name: str, **fields: Any) -> VmRecord:
    """Return a stopped VM with a pending start request."""
    return vm(name, VmState.STOPPED, done=0, power=Power.RUNNING, **fields)


def test_vms_with_a_higher_autostart_order_wait() -> None:
    since: dict[tuple[str, bool], float] = {}
    apps = start_requested("app1", autostart_order=2), start_requested("app2", autostart_order=2)
    boot = BootRecord(id="2", due={"db": 0, "app1": 0, "app2": 0})
    db = start_requested("db", autostart_order=1)

    def next_starts(record: VmRecord, at: float) -> NextStarts:
        return plan_next_starts(boot, (*apps, record), since, at)

    assert next_starts(db, 100).vms == (db,)
    boot = without_vms(boot, {"db"})
    assert next_starts(db, 101) == NextStarts(wait_seconds=START_TIMEOUT_SECONDS)
    running = vm("db", autostart_order=1, autostart_delay_seconds=30)
    assert next_starts(running, 110) == NextStarts(wait_seconds=30)
    assert next_starts(running, 130) == NextStarts(wait_seconds=10)
    assert next_starts(running, 140).vms == apps


@pytest.mark.parametrize(
    ("record", "at"),
    [
        (vm("db", VmState.FAILED, autostart_delay_seconds=30), 100.0),
        (start_requested("db"), 100.0 + START_TIMEOUT_SECONDS),
    ],
)
def test_failed_or_slow_vm_does_not_block_later_vms(record: VmRecord, at: float) -> None:
    boot, app = BootRecord(id="2", due={"app": 0}), start_requested("app", autostart_order=2)
    since: dict[tuple[str, bool], float] = {}
    plan_next_starts(boot, (record, app), since, 100.0)
    assert plan_next_starts(boot, (record, app), since, at).vms == (app,)


def test_migrating_vm_does_not_block_later_vms() -> None:
    """The VM gets its start request when the migration has ended."""
    boot = BootRecord(id="2", due={"db": 1, "app": 0})
    migrating, app = vm("db", moving="op-1"), start_requested("app", autostart_order=2)
    assert plan_next_starts(boot, (migrating, app), {}, 0.0).vms == (app,)
    assert plan_next_starts(without_vms(boot, {"app"}), (migrating, app), {}, 0.0) == NextStarts()


WHO_WAITS = [("red", {"red"}), ("default", {"red", "blue"})]


@pytest.mark.parametrize(("tenant", "waiting"), WHO_WAITS)
def test_which_tenants_wait_for_a_local_vm(tenant: str, waiting: set[str]) -> None:
    boot = BootRecord(id="2", due={"red": 0, "blue": 0})
    apps = [start_requested(name, tenant=name, autostart_order=1) for name in boot.due]
    db = vm("db", tenant=stored_tenant(tenant), autostart_delay_seconds=30)
    ready = tuple(app for app in apps if app.name not in waiting)
    assert plan_next_starts(boot, (db, *apps), {}, 0.0) == NextStarts(ready, 30)


@pytest.mark.parametrize("peer", ["answers", "is booting"])
@pytest.mark.parametrize(("tenant", "waiting"), WHO_WAITS)
async def test_which_tenants_wait_for_a_remote_vm(
    tenant: str, waiting: set[str], peer: str
) -> None:
    async def call_peer(*_: object) -> PowerProgress:
        return exchange.own

    exchange = ProgressExchange(call_peer)
    if peer == "answers":
        exchange.set_starting([(tenant, 0), ("blue", 1)])
    vms = HashTrieMap({"db": vm("db", tenant=stored_tenant(tenant))})
    state = ClusterState(vms=vms)
    ports = cast("ReconcilePorts", SimpleNamespace(node="n2", state=lambda: state))
    order = ClusterStartOrder(ports, exchange, wait_seconds=3600)
    assert await order.waiting_tenants({"red": 1, "blue": 1}) == waiting
    messages = wait_messages([vm("app", tenant="red", autostart_order=1)], order.awaited_vms)
    cause = "VM db" if tenant == "red" else "a VM of tenant default"
    assert f"for {cause} on n1" in messages["app"]
