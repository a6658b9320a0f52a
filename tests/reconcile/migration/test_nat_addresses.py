"""Addresses on network nat when their VMs move, between hosts with fake hypervisors."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.networks.table import NetworkTable
from blixard.model import command as c
from blixard.model.record import VmRecord
from blixard.model.subnet import is_guests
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
    """A VM that runs, and has X: its node gave that out before others knew of it."""
    vm = await hosts.vm(name, node=node)
    spec = replace(vm.spec, nics=(NicSpec(network="nat", mac=mac),))
    hosts.commit(c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=spec))
    vm = hosts.state.vms[vm.uuid]
    given = c.GiveAddresses(uuid=vm.uuid, expect_revision=vm.revision, addresses={mac: X})
    hosts.commit(given, node)
    await hosts.until(lambda: hosts.state.vms[vm.uuid].report.addresses == (X,))
    return hosts.state.vms[vm.uuid]


async def moved(hosts: Hosts, vm: VmRecord, target: str) -> tuple[tuple[str, ...], str]:
    """What was said of the move, and the address that the guest has after it."""
    one = await hosts.wait_finished(hosts.migrate(vm.name, target))
    assert hosts.state.vms[vm.uuid].node == target, one

    def is_settled() -> bool:
        new = hosts.state.vms[vm.uuid]
        return bool(new.spec.nics[0].address) and new.report.addresses == (
            new.spec.nics[0].address,
        )

    await hosts.until(is_settled)
    assert await hosts.running(vm.uuid) == [target]
    (address,) = hosts.state.vms[vm.uuid].report.addresses
    return one.notes, address


async def test_an_address_goes_along_where_it_can(hosts: Hosts) -> None:
    vm = await on_nat(hosts, "web1", "n1", A)
    ends = "open connections on network nat end"
    assert await moved(hosts, vm, "n2") == ((ends,), X)
    notes, address = await moved(hosts, vm, "n3")
    assert notes == (ends, f"the address {X} changes: on node n3, network nat is 10.77.0.0/24")
    assert is_guests(SUBNETS["n3"], address)
    assert dict(hosts.state.addresses) == {address: (vm.uuid,)}


async def test_who_comes_gives_way_to_who_is_there(hosts: Hosts) -> None:
    comes, there = await on_nat(hosts, "web1", "n1", A), await on_nat(hosts, "web2", "n2", B)
    notes, address = await moved(hosts, comes, "n2")
    assert notes[1:] == (f"the address {X} changes: another VM has it on node n2",)
    assert address != X
    assert hosts.state.vms[there.uuid].report.addresses == (X,)
