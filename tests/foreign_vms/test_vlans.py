"""Imported interfaces keep their VLANs."""

from __future__ import annotations

import pytest

from blixard.foreign_vms import conversion, detect
from blixard.foreign_vms.vlans import keep_vlans
from blixard.model.formats.boot_state import BootState
from blixard.model.network import NetworkSpec

NETWORKS = (
    NetworkSpec(name="lan", bridge="vmbr0"),
    NetworkSpec(name="dmz", bridge="br0", vlan=20),
    NetworkSpec(name="office", bridge="vmbr0", vlan=30),
    NetworkSpec(name="storage", bridge="vmbr1", vlan=30),
    NetworkSpec(name="routers", bridge="br0", vlan=5, trunk="10-12"),
    NetworkSpec(name="overlay"),
)
DOMAIN = """<domain type="kvm"><name>a</name><memory unit="MiB">128</memory><vcpu>1</vcpu>
<os><type arch="x86_64">hvm</type></os><devices><disk type="file" device="disk">
<source file="/a.raw"/><target dev="vda" bus="virtio"/></disk>
<interface type="bridge"><source bridge="ovs0"/>{}</interface></devices></domain>"""
PROXMOX = "name: a\nmemory: 128\nscsi0: local:a.raw,size=1G\nnet0: virtio=52:54:00:00:00:01,{}\n"


@pytest.mark.parametrize(
    ("description", "network"),
    [
        (PROXMOX.format("bridge=vmbr0,tag=20"), "dmz"),
        (PROXMOX.format("bridge=vmbr1,tag=30"), "storage"),
        (PROXMOX.format("bridge=vmbr2,tag=30"), "user"),  # ambiguous
        (PROXMOX.format("bridge=vmbr0,tag=5,trunks=12;10-11"), "routers"),
        (PROXMOX.format("bridge=vmbr0,tag=21"), "user"),
        (PROXMOX.format("bridge=vmbr0,tag=x,trunks=;;"), "user"),
        (PROXMOX.format("bridge=vmbr0"), "user"),
        (DOMAIN.format('<vlan><tag id="20"/></vlan>'), "dmz"),
        (DOMAIN.format('<vlan trunk="yes"><tag id="20"/></vlan>'), "user"),
        (
            DOMAIN.format(
                '<vlan><tag id="10"/><tag id="5" nativeMode="untagged"/><tag id="11"/>'
                '<tag id="12"/></vlan>'
            ),
            "routers",
        ),
    ],
)
def test_a_tagged_interface_gets_the_network_with_its_vlans(description: str, network: str) -> None:
    machine = detect.read(description.encode(), "")
    (nic,) = keep_vlans(machine, conversion.spec_for(machine, "a", ()).nics, NETWORKS)
    assert nic.network == network


def test_the_warning_names_the_network_to_create() -> None:
    machine = detect.read(PROXMOX.format("bridge=vmbr0,tag=5,trunks=10;11").encode(), "")
    warnings = conversion.differences(machine, conversion.spec_for(machine, "a", ()), BootState())
    assert any("--bridge BRIDGE --vlan 5 --trunk 10-11)" in warning for warning in warnings)
