"""Static addresses: validation, the seed, duplicates, and the order of the reported addresses."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.host.seed import seed_files
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.network import NetworkSpec
from blixard.model.replicated import commands as c
from blixard.model.vm import DesiredState, NicSpec, WaitCondition
from blixard.reconcile.vm.domain import build_domain
from blixard.reconcile.vm.reported_addresses import reported_addresses
from blixard.scheduler.backup.restores import adapt_spec
from tests.services.vm.test_wait import refusal
from tests.support.clusters.in_process_node import InProcessNode

DNS = ("192.0.2.53",)


def static(addresses: str, gateways: str = "", network: str = "lan") -> tuple[NicSpec]:
    settings = tuple(addresses.split()), tuple(gateways.split())
    return (NicSpec(network, static_addresses=settings[0], gateways=settings[1]),)


NICS = static("192.0.2.21/24 2001:DB8:0::21/64", "192.0.2.1 fe80::1")


@pytest.fixture
async def server(node: InProcessNode) -> InProcessNode:
    reply = await node.apply(image="tiny", nics=NICS, dns_servers=DNS, state=DesiredState.STARTED)
    assert not reply.warnings
    await node.wait("web1", WaitCondition.ADDRESS)
    return node


def seed(node: InProcessNode) -> dict[str, bytes]:
    return seed_files(build_domain(node.vm("web1"), VmFiles(Path("/vm")), Path("/image"), "").seed)


async def test_mistakes_are_refused(node: InProcessNode) -> None:
    for nics, message in (
        (static("192.0.2.21"), "not an address with a prefix length"),
        (static("192.0.2.321/24"), "not an address with a prefix length"),
        (static("fe80::2%eth0/64"), "not an address with a prefix length"),
        (static("192.0.2.255/24"), "not a host's address"),
        (static("2001:db8::21/64 2001:DB8::21/48"), "given twice"),
        (static("192.0.2.21/24", "192.0.3.1"), "outside the interface's subnet 192.0.2.0/24"),
        (static("192.0.2.21/24", "192.0.3.1"), "as 192.0.2.21/32, or write a network_config"),
        ((NicSpec("lan", address="192.0.2.9", gateways=("192.0.2.1",)),), "lacks a prefix length"),
        (static("192.0.2.21/24", "192.0.2.21"), "own address"),
        (static("192.0.2.21/24", "192.0.2.255"), "not a host's address"),
        (static("192.0.2.21/24", "192.0.2.1/24"), "not an address such as"),
        (static("192.0.2.21/24", "192.0.2.1 fe80::1 x"), "at most one gateway"),
        (static("192.0.2.21/24", "fe80::1"), "needs a static IPv6 address"),
        (static("192.0.2.21/24", network="nat"), "provides its addresses by DHCP"),
        ((NicSpec("lan", address="192.0.2.21"),), "with its prefix length"),
    ):
        error = await refusal(node.apply(image="tiny", nics=nics))
        assert error.code is Code.INVALID_ARGUMENT and message in error.message


async def test_a_network_config_excludes_static_addresses(node: InProcessNode) -> None:
    for _ in ("new VM", "existing VM"):
        error = await refusal(node.apply(image="tiny", nics=NICS, network_config="version: 2"))
        assert "cannot have both" in error.message
        await node.apply(image="tiny", network_config="version: 2")


async def test_static_addresses_replace_a_network_config(node: InProcessNode) -> None:
    await node.apply(image="tiny", network_config="version: 2", state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    error = await refusal(node.apply(update_mask=("network_config",)))
    assert "replace it with static addresses" in error.message
    reply = await node.apply(
        nics=NICS, dns_servers=DNS, update_mask=("network_config", "nics", "dns_servers")
    )
    assert reply.restart_fields == ("dns_servers", "network_config", "nics")
    assert b"192.0.2.21/24" in seed(node)["network-config"] and "vendor-data" in seed(node)
    vm = node.vm("web1")
    earlier = replace(vm.spec, network_config="version: 2", nics=(NicSpec("lan"),))
    restored = adapt_spec(
        node.state,
        earlier,
        "web1",
        replaced_vm=vm,
        keep_identity=False,
        discs={},
        used_volume_names=frozenset(),
    ).spec
    assert (restored.network_config, restored.static_ips) == ("", vm.spec.static_ips)


async def test_a_single_address_can_have_a_gateway_outside_it(node: InProcessNode) -> None:
    await node.apply(image="tiny", nics=static("203.0.113.7/32", "192.0.2.1"))
    (device,) = yaml.safe_load(seed(node)["network-config"])["ethernets"].values()
    assert device["routes"] == [
        {"to": "192.0.2.1/32", "via": "0.0.0.0", "scope": "link"},
        {"to": "0.0.0.0/0", "via": "192.0.2.1", "metric": 50, "on-link": True},
    ]


async def test_the_interface_with_a_gateway_has_the_default_route(node: InProcessNode) -> None:
    await node.apply(image="tiny", nics=(NicSpec("nat"), *NICS), dns_servers=DNS)
    first, second = yaml.safe_load(seed(node)["network-config"])["ethernets"].values()
    assert first["dhcp4"] and "nameservers" not in first
    assert second == {
        "match": {"macaddress": node.vm("web1").spec.nics[1].mac},
        "addresses": ["192.0.2.21/24", "2001:db8::21/64"],
        "routes": [
            {"to": "0.0.0.0/0", "via": "192.0.2.1", "metric": 51},
            {"to": "::/0", "via": "fe80::1"},
        ],
        "nameservers": {"addresses": list(DNS)},
    }


async def test_a_correction_takes_effect_at_the_next_start(server: InProcessNode) -> None:
    before = seed(server)
    assert not (await server.apply(nics=NICS)).changed
    reply = await server.apply(nics=static("192.0.2.12/24", "192.0.2.1"))
    assert reply.reboot_required and "192.0.2.12/24" in reply.after and not reply.warnings
    await server.apply(dns_servers=("192.0.2.35",))
    await server.wait("web1", WaitCondition.UPDATED)
    assert server.vm("web1").report.addresses == ("192.0.2.21", "2001:db8::21")
    await server.apply(state=DesiredState.RESTARTED)
    await server.wait("web1", WaitCondition.RUNNING)
    assert server.vm("web1").report.addresses == ("192.0.2.12",)
    assert [name for name, text in seed(server).items() if text != before[name]] == [
        "network-config"
    ]
    assert "boot" in yaml.safe_load(before["vendor-data"])["updates"]["network"]["when"]


async def test_changes_between_dhcp_and_static_warn(server: InProcessNode) -> None:
    (warning,) = (await server.apply(nics=(NicSpec("lan"),))).warnings
    assert "gives up 192.0.2.21" in warning and "vendor-data" not in seed(server)
    assert (await refusal(server.apply(dns_servers=("192.0.2.35",)))).field == "spec.dns_servers"
    reply = await server.apply(nics=NICS, update_mask=("nics", "dns_servers"))
    assert "without DNS servers" in reply.warnings[0] and reply.reboot_required


async def test_addresses_in_use_are_refused_and_likely_mistakes_warn(server: InProcessNode) -> None:
    async def warnings(nics: tuple[NicSpec], image: str = "tiny", **call: Any) -> str:
        reply = await server.apply(
            "web2", image=image, nics=nics, dns_servers=DNS, dry_run=True, **call
        )
        return " ".join(reply.warnings)

    with pytest.raises(BlixardError, match=r"192\.0\.2\.1 is the gateway of VM web1"):
        await warnings(static("192.0.2.1/24"))
    assert not await warnings(static("192.0.2.1/24"), allow_duplicate_addresses=True)
    assert "check the prefix length" in await warnings(static("192.0.2.22/2"))
    (warning,) = (await server.apply(nics=static("192.0.2.12/24"))).warnings
    assert "loses the gateway 192.0.2.1 " in warning

    with pytest.raises(BlixardError, match=r"VM web1 still uses 192\.0\.2\.21"):
        await warnings(NICS)
    await server.upload(b"shop" * 256, name="own", tenants=("shop",))
    with pytest.raises(BlixardError, match="another VM still uses"):
        await warnings(NICS, "own", tenants=("shop",))
    vlan = NetworkSpec(name="vlan", bridge="br0", vlan=10)
    await server.call("NetworkService/SetNetwork", r.SetNetworkRequest(spec=vlan))
    assert not await warnings(static("192.0.2.21/24", network="vlan"))
    assert not (await server.apply(nics=NICS)).warnings


async def test_duplicates_are_refused(server: InProcessNode) -> None:
    same = static("2001:db8::0021/48")
    error = await refusal(server.apply("web2", clone_of="web1", nics=same))
    assert "2001:db8::21 is in use by VM web1" in error.message
    await server.upload(b"shop" * 256, name="own", tenants=("shop",))
    error = await refusal(server.apply("web2", image="own", nics=same, tenants=("shop",)))
    assert "in use by another VM" in error.message

    assert "web2 uses DHCP" in " ".join((await server.apply("web2", clone_of="web1")).warnings)
    await server.wait("web2", WaitCondition.DEFINED)
    clone = server.vm("web2")
    nic = replace(clone.spec.nics[0], static_addresses=("192.0.2.21/24",))
    racing = c.ChangeVm(clone.uuid, clone.revision, replace(clone.spec, nics=(nic,)))
    assert (await server.propose(racing)).code is Code.ALREADY_EXISTS


async def test_addresses_are_unique_within_a_vlan(node: InProcessNode) -> None:
    for name, vlan in (("a", 10), ("b", 20), ("c", 10)):
        spec = NetworkSpec(name=name, bridge="br0", vlan=vlan)
        await node.call("NetworkService/SetNetwork", r.SetNetworkRequest(spec=spec))
    for name in "ab":
        await node.apply(name, image="tiny", nics=static("192.0.2.21/24", network=name))
    error = await refusal(node.apply(image="tiny", nics=static("192.0.2.21/24", network="c")))
    assert "in use by VM a" in error.message


async def test_an_undeleted_vm_gives_up_a_taken_address(server: InProcessNode) -> None:
    await server.call("ClusterService/SetVmRetention", r.SetVmRetentionRequest(seconds=3600))
    await server.apply(state=DesiredState.ABSENT, force=True)
    await server.wait("web1", WaitCondition.ABSENT)
    await server.apply("web2", image="tiny", nics=NICS)
    reply = await server.call("VmService/UndeleteVm", r.UndeleteVmRequest("web1", new_name="old"))
    assert not reply.vm.spec.static_ips and "uses DHCP" in reply.warnings[0]


async def test_the_first_address_is_reachable_and_the_vms_own(server: InProcessNode) -> None:
    vm = server.vm("web1")
    observed = await server.backend.observe(vm.uuid)
    assert observed is not None
    own, floating, on_nat, on_user = "192.0.2.21", "192.0.2.100", "192.168.147.9", "10.0.2.15"
    lan, nat, fixed = NicSpec("lan"), NicSpec("nat", address=on_nat), *static(f"{own}/24")
    for nics, has_agent, earlier, seen, expected in (
        ((NicSpec(), nat), True, (on_user,), (on_user, on_nat), (on_nat, on_user)),
        ((NicSpec(), lan), False, (on_user,), (on_user, own), (own, on_user)),
        ((lan,), False, (own,), (floating, own), (own, floating)),
        ((lan,), True, (floating,), (own, floating), (own, floating)),
        ((lan, nat), False, (on_nat,), (own, on_nat), (own, on_nat)),
        ((nat, lan), False, (own,), (on_nat, own), (on_nat, own)),
        ((nat, fixed), False, (), (on_nat, floating), (own, on_nat, floating)),
        ((fixed,), True, (own,), (floating,), (floating,)),
    ):
        vm = replace(
            vm, spec=replace(vm.spec, nics=nics), report=replace(vm.report, addresses=earlier)
        )
        observed = replace(observed, addresses=seen, agent_connected=has_agent)
        assert reported_addresses(vm, observed, vm.config_revision) == expected
