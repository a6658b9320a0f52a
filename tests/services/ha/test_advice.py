"""If ``vm recover`` or ``vm migrate`` refuses and advises a command, that command is accepted."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from itertools import product
from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmReport
from blixard.model.vm import Power, VmState
from blixard.scheduler.ha.handover import begin_command
from blixard.scheduler.ha.remedies import plan_migration_or_advise
from blixard.scheduler.migration.plan import MigrationRequest
from blixard.services.replication import failover as service
from blixard.services.replication import handover
from blixard.state import failover
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table
from tests.support.clusters.ha_model import HaCluster
from tests.support.migration.operations import migration_record

Change = Callable[[HaCluster], object]
REPORTED = (VmState.CREATING, VmState.RUNNING, VmState.PAUSED, VmState.STOPPED, VmState.FAILED)


def fail_over_to_n1(cluster: HaCluster) -> None:
    vm = replace(cluster.vm(), node="n3")
    if vm.standbys:
        vm = replace(vm, standbys=(*vm.standbys, replace(vm.standbys[0], node="n1")))
    state = vm_table.put(cluster.state, vm)
    if replica := failover.replica_on(state, vm, "n1"):
        cluster.state = failover.transfer_to_replica(state, vm, replica, Power.RUNNING)


STORAGE: dict[str, Change] = {
    "pool": HaCluster.add_pool_vm,
    "replica": HaCluster.add_vm,
    "local": lambda cluster: cluster.add_vm(replicas=""),
}
ACTIVITIES: dict[str, Change] = {
    "idle": lambda cluster: None,
    "failing over": fail_over_to_n1,
    "deleting": lambda cluster: cluster.commit(
        c.DeleteVm(uuid="web", stop_force=True, stop_timeout_seconds=0)
    ),
    "migrating": lambda cluster: cluster.commit(
        c.BeginMigration(
            operation=migration_record("1", "web", source="n1", target="n2"), expect_revision=1
        )
    ),
    "handing over": lambda cluster: cluster.commit(
        begin_command(cluster.state, cluster.vm(), is_automatic=True)
    ),
}
HOSTS: dict[str, Change] = {
    "healthy": lambda cluster: None,
    "unreachable": lambda cluster: cluster.commit(c.NoteSilence(node="n1", silent=True)),
    "libvirtd": lambda cluster: cluster.report_health("n1", hypervisor="hung"),
    "full": lambda cluster: cluster.report_health("n1", data_disk="full", disk_errors=("web",)),
    "unmounted": lambda cluster: cluster.report_pool("n1", "not mounted"),
    "hung pool": lambda cluster: cluster.report_pool("n1", "/mnt/nas does not respond"),
}
CLUSTERS: dict[str, Change] = {
    "normal": lambda cluster: None,
    "no guard": lambda cluster: cluster.renew("n1", guard=False),
    "no target": lambda cluster: [cluster.propose(c.CordonNode(node=n)) for n in ("n2", "n3")],
}


def in_state(state: ClusterState, reported: VmState, power: Power, settled: bool) -> ClusterState:
    vm = state.vms["web"]
    report = VmReport(
        state=reported,
        power_generation=vm.power_generation - (not settled),
        machine=state.nodes["n1"].machines[0],
    )
    return vm_table.put(state, replace(vm, power=power, report=report))


def all_states(storage: str) -> Iterator[tuple[object, ClusterState]]:
    for activity, host, others in product(ACTIVITIES, HOSTS, CLUSTERS):
        if storage != "pool" and host in {"unmounted", "hung pool"}:
            continue
        cluster = HaCluster()
        for change in (STORAGE[storage], ACTIVITIES[activity], HOSTS[host], CLUSTERS[others]):
            change(cluster)
        for guest in product(REPORTED, Power, (True, False)):
            yield (activity, host, others, guest), in_state(cluster.state, *guest)


def check_rule(state: ClusterState, body: c.Body) -> None:
    command = c.Command(
        level=state.level, at_ms=state.clock_ms, age_ms=state.age_ms, proposer="n3", body=body
    )
    outcome = apply(state, command).outcome
    if outcome.code is not None:
        raise BlixardError(outcome.code, outcome.message)


def migrate_refusal(state: ClusterState) -> str:
    try:
        check_rule(state, plan_migration_or_advise(state, MigrationRequest(vm="web")))
    except BlixardError as error:
        return error.message
    return ""


async def recover_refusal(state: ClusterState) -> str:
    """Run the real handler as a dry run, on a node that finds all disks in place."""

    async def call_peer(node: str, request: object) -> r.CheckVmDisksReply:
        return r.CheckVmDisksReply()

    ctx = SimpleNamespace(
        node_ctx=SimpleNamespace(
            node="n3", state=state, vm=state.vm, now_ms=lambda: state.clock_ms, call_peer=call_peer
        ),
        call=None,
        authorizer=SimpleNamespace(authorize_command=lambda *arguments: None),
        dry_run=lambda body: check_rule(state, body),
    )
    try:
        reply = await service.recover_vm(
            cast("Any", ctx), r.RecoverVmRequest(name="web", dry_run=True)
        )
    except BlixardError as error:
        return error.message
    return "" if reply.changed else "unchanged"


@pytest.mark.parametrize("storage", STORAGE)
async def test_advised_command_is_accepted(storage: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def nothing(*arguments: object) -> None:
        return None

    for name in ("newest_backup", "wait_until_unreachable"):
        monkeypatch.setattr(service, name, nothing)
    monkeypatch.setattr(handover, "newest_backup", nothing)
    advised: Counter[str] = Counter()
    for case, state in all_states(storage):
        refusals = {
            "vm migrate": migrate_refusal(state),
            "vm recover": await recover_refusal(state),
        }
        text = " ".join(refusals.values())
        if "vm stop" in text:
            refusals["vm stop"] = migrate_refusal(
                in_state(state, VmState.STOPPED, Power.STOPPED, True)
            )
        for command, refusal in refusals.items():
            if command in text:
                advised[command] += 1
                assert not refusal, (case, refusals)
    assert len(advised) == {"pool": 3, "replica": 2, "local": 1}[storage], advised
