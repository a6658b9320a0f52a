"""Addresses on the nat network during migrations between hosts with fake hypervisors."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax.subnet import is_guests
from blixard.model.vm import NicSpec
from tests.support.clusters.in_process_hosts import Hosts

SUBNETS = {"n1": "10.9.0.0/24", "n2": "10.9.0.0/24", "n3": "10.77.0.0/24"}
A, B, X = "52:54:00:00:00:01", "52:54:00:00:00:02", "10.9.0.10"


@pytest.fixture
async def hosts(tmp_path: Path) -> AsyncIterator[Hosts]:
    hosts = Hosts(tmp_path)
    hosts.commit(c.ActivateLevel(level=c.FEATURE_LEVEL))
    await hosts.start()
    for name, subnet in SUBNETS.items():
        hosts[name].backend._networks = NetworkTable(nat_subnet=subnet)
        hosts.commit(c.PutNode(node=replace(hosts.state.nodes[name], nat_subnet=subnet)), name)
    yield hosts
    await hosts.stop()


async def on_nat(hosts: Hosts, name: str, node: str, mac: str) -> VmRecord:
    """Create a running VM with address X, which its node assigned without a cluster-wide check."""
    vm = await hosts.vm(name, node=node)
    spec = replace(vm.spec, nics=(NicSpec(network="nat", mac=mac),))
    hosts.commit(c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=spec))
    vm = hosts.state.vms[vm.uuid]
    given = c.GiveAddresses(uuid=vm.uuid, expect_revision=vm.revision, addresses={mac: X})
    hosts.commit(given, node)
    await hosts.until(lambda: hosts.state.vms[vm.uuid].report.addresses == (X,))
    return hosts.state.vms[vm.uuid]


async def migrate(hosts: Hosts, vm: VmRecord, target: str) -> tuple[tuple[str, ...], str]:
    """Migrate the VM. Return the migration's notes and the guest's address afterwards."""
    operation = await hosts.wait_finished(hosts.migrate(vm.name, target))
    assert hosts.state.vms[vm.uuid].node == target, operation

    def is_settled() -> bool:
        new = hosts.state.vms[vm.uuid]
        return bool(new.spec.nics[0].address) and new.report.addresses == (
            new.spec.nics[0].address,
        )

    await hosts.until(is_settled)
    assert await hosts.running(vm.uuid) == [target]
    (address,) = hosts.state.vms[vm.uuid].report.addresses
    return operation.notes, address


async def test_address_is_kept_unless_the_target_has_another_subnet(hosts: Hosts) -> None:
    vm = await on_nat(hosts, "web1", "n1", A)
    connections_note = "open connections on network nat will be dropped"
    assert await migrate(hosts, vm, "n2") == ((connections_note,), X)
    notes, address = await migrate(hosts, vm, "n3")
    assert notes == (
        connections_note,
        f"the address {X} will change: network nat uses subnet 10.77.0.0/24 on node n3",
    )
    assert is_guests(SUBNETS["n3"], address)
    assert dict(hosts.state.addresses) == {address: (vm.uuid,)}


async def test_incoming_vm_gets_a_new_address_on_a_conflict(hosts: Hosts) -> None:
    incoming, resident = await on_nat(hosts, "web1", "n1", A), await on_nat(hosts, "web2", "n2", B)
    notes, address = await migrate(hosts, incoming, "n2")
    assert notes[1:] == (f"the address {X} will change: another VM uses it on node n2",)
    assert address != X
    assert hosts.state.vms[resident.uuid].report.addresses == (X,)
