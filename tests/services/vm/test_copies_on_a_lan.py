"""A copy of a VM gets its own DHCP lease, and guests with one address are a problem."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml
from msgspec.structs import replace

from blixard.cloud_init.network import with_mac_identifier
from blixard.hypervisor.host.layout import VmFiles
from blixard.model import requests as r
from blixard.model.hardware import GuestOs
from blixard.model.vm import DhcpIdentifier, NicSpec, VmSpec, VmState, WaitCondition
from blixard.reconcile.vm.domain import build_domain
from blixard.scheduler.vm import identity
from blixard.services.problems.duplicate_addresses import shared_addresses
from blixard.services.problems.facts import Facts
from blixard.state.tables import vms as vm_table
from tests.support.clusters.in_process_node import InProcessNode

LAN = (NicSpec("lan"),)
VERSION_1 = "version: 1\nconfig: [{type: physical, name: eth0, subnets: [{type: dhcp}]}]\n"


def network_config(node: InProcessNode, name: str) -> str:
    seed = build_domain(node.vm(name), VmFiles(Path("/vm")), Path("/image"), "").seed
    assert seed is not None
    return seed.network_config


async def clone(node: InProcessNode, text: str = "") -> r.ApplyVmReply:
    await node.apply(image="tiny", nics=LAN, network_config=text)
    await node.wait("web1", WaitCondition.DEFINED)
    return await node.apply("web2", clone_of="web1")


@pytest.mark.parametrize("text", ["", "version: 2\nethernets: {eth0: {dhcp4: yes}}\n"])
async def test_only_the_clone_gets_another_identifier(node: InProcessNode, text: str) -> None:
    assert not (await clone(node, text)).warnings
    assert network_config(node, "web1") == text
    (device,) = yaml.safe_load(network_config(node, "web2"))["ethernets"].values()
    assert (device["dhcp4"], device["dhcp-identifier"]) == (True, "mac")


async def test_a_clone_with_a_network_config_of_version_1_warns(node: InProcessNode) -> None:
    (warning,) = (await clone(node, VERSION_1)).warnings
    assert "same DHCP address as web1" in warning and "/etc/machine-id" in warning
    assert network_config(node, "web2") == VERSION_1


def test_the_identifier_changes_nothing_else_in_a_network_config() -> None:
    text = """network:
  version: 2
  ethernets:
    a: &dhcp {dhcp4: true, match: {macaddress: "52:54:00:00:00:01"}}
    b: {<<: *dhcp, mtu: 9000}
    c: {dhcp4: true, dhcp-identifier: duid}
    d: {addresses: [192.0.2.21/24]}
"""
    expected = yaml.safe_load(text)
    for name in "ab":
        expected["network"]["ethernets"][name]["dhcp-identifier"] = "mac"
    assert yaml.safe_load(with_mac_identifier(text)) == expected
    for other in ("version: 2\nethernets: [", f"## template: jinja\n{text}", "- 1"):
        assert with_mac_identifier(other) == other


async def test_only_a_second_machine_gets_the_identifier(node: InProcessNode) -> None:
    spec = VmSpec(nics=(NicSpec("lan", "52:54:00:00:00:01"),))
    other = VmSpec(nics=(NicSpec("lan", "52:54:00:00:00:02"),))
    for copy in (
        identity.for_restore(spec, None, keep_identity=False),
        identity.for_restore(spec, other, keep_identity=False),
        identity.for_archive(node.state, spec),
    ):
        assert copy.dhcp_identifier is DhcpIdentifier.MAC
    for same in (
        identity.for_restore(spec, None, keep_identity=True),
        identity.for_restore(spec, spec, keep_identity=True),
        identity.for_copy(replace(spec, os=GuestOs.WINDOWS_11)),
    ):
        assert same.dhcp_identifier is DhcpIdentifier.AUTO


@pytest.mark.parametrize(
    ("first", "second", "is_problem"),
    [
        ("lan 192.0.2.151", "lan 192.0.2.151", True),
        ("lan 192.0.2.151 192.0.2.9", "lan 192.0.2.152 192.0.2.9", False),
        ("lan 192.0.2.151", "dmz 192.0.2.151", False),
        ("user 10.0.2.15", "user 10.0.2.15", False),
        ("nat 192.168.147.10", "nat 192.168.147.10", False),
    ],
    ids=["one lease", "floating address", "two segments", "user", "nat of two nodes"],
)
async def test_guests_with_the_same_first_address_are_a_problem(
    node: InProcessNode, first: str, second: str, is_problem: bool
) -> None:
    await node.apply(image="tiny")
    state, template = node.state, node.vm("web1")
    for name, (network, *addresses) in (("a", first.split()), ("b", second.split())):
        spec = replace(template.spec, name=name, nics=(NicSpec(network),))
        report = replace(template.report, state=VmState.RUNNING, addresses=tuple(addresses))
        vm = replace(template, name=name, uuid=name, spec=spec, report=report)
        state = vm_table.put(state, vm)
    problems = list(shared_addresses(Facts(state=state, node="n1", now_ms=0)))
    assert sorted(found.subject for found in problems) == (["vm/a", "vm/b"] if is_problem else [])
