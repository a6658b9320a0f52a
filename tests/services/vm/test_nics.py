"""Network interfaces on an in-process node: assignment, validation and live changes."""

from __future__ import annotations

import asyncio
import ipaddress
from pathlib import Path
from uuid import uuid4

import msgspec
import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.vm import DesiredState, NicSpec, VmSpec, VmState, WaitCondition
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm
from tests.support.clusters.in_process_node import InProcessNode

STARTED = DesiredState.STARTED
A, B = "52:54:00:00:00:01", "52:54:00:00:00:02"


async def started(node: InProcessNode, *nics: NicSpec, name: str = "web1") -> None:
    await node.apply(name, image="tiny", nics=nics, state=STARTED)
    await node.wait(name, WaitCondition.RUNNING)


async def wait_until_applied(node: InProcessNode, name: str = "web1") -> None:
    """Wait until the running guest matches its record, and the node has reported that."""
    record = node.vm(name)
    async with asyncio.timeout(60):
        while True:
            observed = await node.backend.observe(record.uuid)
            assert observed is not None
            wanted = node.vm(name)
            reported = wanted.report.addresses == observed.addresses
            if observed.running_revision == wanted.config_revision and reported:
                return
            await asyncio.sleep(0.01)  # an update that changes no address is not reported


async def test_node_reports_its_networks(node: InProcessNode) -> None:
    (listed,) = (await node.call("NodeService/ListNodes", r.ListNodesRequest())).nodes
    assert listed.networks == ("user", "nat", "lan")
    assert node.state.nodes["n1"].networks == ("lan",), "built-in networks are not recorded"
    await node.stop()
    node.settings = msgspec.structs.replace(node.settings, networks={})
    await node.start()
    assert node.state.nodes["n1"].networks is msgspec.UNSET


async def test_wait_for_an_address_on_nat_returns_it(node: InProcessNode) -> None:
    await started(node, NicSpec(network="nat"), NicSpec(network="lan"))
    reply = await node.wait("web1", WaitCondition.ADDRESS)
    assert reply.vm is not None
    (address,) = reply.vm.status.addresses
    assert ipaddress.ip_address(address) in ipaddress.ip_network("192.168.147.0/24")


@pytest.mark.parametrize("dry_run", [True, False])
async def test_invalid_interface_is_refused_with_its_field(
    node: InProcessNode, dry_run: bool
) -> None:
    await node.apply("other", image="tiny", nics=(NicSpec(mac=A),))
    await node.apply(image="tiny")
    before = node.digest()
    cases = {
        (NicSpec(network="wan"),): (Code.NOT_FOUND, "spec.nics[0].network"),
        (NicSpec(), NicSpec(mac=A)): (Code.ALREADY_EXISTS, "spec.nics[1].mac"),
        (NicSpec(network="br0"),): (Code.NOT_FOUND, "spec.nics[0].network"),
    }
    for nics, (code, field) in cases.items():
        for name, overrides in (("web1", {}), ("web3", {"image": "tiny"})):
            with pytest.raises(BlixardError) as caught:
                await node.apply(name, nics=nics, dry_run=dry_run, **overrides)
            assert (caught.value.code, caught.value.field) == (code, field)
    assert node.digest() == before


async def test_running_guest_changes_its_interfaces_at_once(node: InProcessNode) -> None:
    await started(node, NicSpec(mac=A))
    boots = node.calls["start"]
    dry = await node.apply(nics=(NicSpec(network="nat"), NicSpec(network="lan")), dry_run=True)
    assert (dry.actions, dry.reboot_required) == (("update nics",), False)
    assert A in dry.after
    reply = await node.apply(nics=(NicSpec(network="nat"), NicSpec(network="lan")))
    assert (reply.after, reply.reboot_required) == (dry.after, False)
    await wait_until_applied(node)
    record = node.vm("web1")
    assert [nic.network for nic in record.spec.nics] == ["nat", "lan"]
    assert record.spec.nics[0].mac == A, "it is the same interface on another network"
    assert (record.state, record.reboot_required) == (VmState.RUNNING, False)
    assert record.report.addresses[0].startswith("192.168.147.")
    await node.apply(nics=record.spec.nics[1:])
    await wait_until_applied(node)
    assert node.vm("web1").report.addresses == ()
    assert node.calls["start"] == boots
    again = await node.apply(nics=node.vm("web1").spec.nics)
    assert not again.changed


async def test_restart_of_the_daemon_finishes_a_change(node: InProcessNode) -> None:
    await started(node, NicSpec(mac=A))
    crash = BlixardError(Code.UNAVAILABLE, "libvirt is away")
    node.fail = lambda operation, uuid: crash if operation == "update" else None
    await node.apply(nics=(NicSpec(mac=A, network="nat"), NicSpec(mac=B)))
    await node.wait_called("update")
    await node.stop()
    node.fail = lambda operation, uuid: None
    await node.start()
    await wait_until_applied(node)
    assert node.vm("web1").report.addresses[0].startswith("192.168.147.")


async def test_missing_bridge_is_reported_and_the_next_change_retries(node: InProcessNode) -> None:
    await started(node, NicSpec(mac=A))
    node.backend.faults.has_bridge = lambda name: False
    await node.apply(nics=(NicSpec(mac=A), NicSpec(mac=B, network="lan")))
    await node.until(lambda: "uses the bridge 'br0'" in node.vm("web1").report.message)
    await node.until(lambda: node.vm("web1").state is VmState.RUNNING)
    assert "uses the bridge 'br0'" in node.vm("web1").report.message
    node.backend.faults.has_bridge = lambda name: True
    await node.apply(description="try again")
    await wait_until_applied(node)
    await node.until(lambda: node.vm("web1").report.message == "")


async def test_two_writers_cannot_both_take_an_address(node: InProcessNode) -> None:
    calls = [
        node.apply(f"web{number}", image="tiny", nics=(NicSpec(mac=A),)) for number in range(8)
    ]
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    lost = [outcome for outcome in outcomes if isinstance(outcome, BlixardError)]
    assert {error.code for error in lost} == {Code.ALREADY_EXISTS}
    assert len(lost) == 7
    assert len(node.state.vms) == 1


NAT = NicSpec(network="nat")
FIXED = "192.168.147.77"


async def test_address_on_nat_is_fixed_on_request_and_shown(node: InProcessNode) -> None:
    wanted = (msgspec.structs.replace(NAT, address=FIXED), NAT, NicSpec())
    dry = await node.apply(image="tiny", nics=wanted, state=STARTED, dry_run=True)
    await started(node, *wanted)
    fixed, assigned, user = node.vm("web1").spec.nics
    assert (fixed.address, user.address) == (FIXED, msgspec.UNSET)
    assert f"address: {FIXED}" in dry.after
    assert f"address: {assigned.address}" in dry.after, "the dry run shows the same address"
    shown = (await node.wait("web1", WaitCondition.ADDRESS)).vm
    assert shown is not None
    assert shown.spec.nics == node.vm("web1").spec.nics
    assert shown.status.addresses == (FIXED, assigned.address, "10.0.2.15")
    assert not (await node.apply(nics=wanted)).changed, "a repeated apply changes nothing"
    assert not (await node.apply(nics=(NAT, NAT, NicSpec()))).changed
    with pytest.raises(BlixardError) as caught:
        await node.apply("web2", image="tiny", nics=wanted)
    error = caught.value
    assert (error.code, error.field) == (Code.ALREADY_EXISTS, "spec.nics[0].address")
    assert "is in use by VM web1" in error.message


async def test_running_guest_gets_another_address(node: InProcessNode) -> None:
    await started(node, NAT)
    boots = node.calls["start"]
    reply = await node.apply(nics=(msgspec.structs.replace(NAT, address=FIXED),))
    assert not reply.reboot_required
    await node.until(lambda: node.vm("web1").report.addresses == (FIXED,))
    assert node.calls["start"] == boots


async def test_guests_of_an_older_version_keep_their_addresses(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Their records have no addresses, so the guests have leased any."""
    node = InProcessNode(tmp_path)
    with monkeypatch.context() as older:
        older.setattr("blixard.reconcile.vm.worker.plan_addresses", lambda *_: None)
        await node.start()
        await node.upload(b"tiny" * 128)
        for name, mac, state in (("web1", A, STARTED), ("off", B, DesiredState.STOPPED)):
            spec = VmSpec(name=name, image="tiny", nics=(NicSpec("nat", mac),))
            desired = DesiredVm(spec=spec, given=frozenset({"image", "nics"}), state=state)
            body = plan_vm(node.state, desired).body
            assert isinstance(body, c.CreateVm)
            vm = replace(body.vm, uuid=str(uuid4()), spec=replace(body.vm.spec, nics=spec.nics))
            assert (await node.propose(replace(body, vm=vm))).code is None
        await node.until(lambda: bool(node.vm("web1").report.addresses))
        leased = node.vm("web1").report.addresses
        assert node.vm("web1").spec.nics[0].address is msgspec.UNSET
        await node.stop()
    await node.start()
    boots = node.calls["start"]
    await node.until(lambda: all(vm.spec.nics[0].address for vm in node.state.vms_sorted()))
    await wait_until_applied(node)
    assert leased == (node.vm("web1").spec.nics[0].address,) == node.vm("web1").report.addresses
    assert (node.calls["start"], node.vm("web1").reboot_required) == (boots, False)
    await node.stop()
