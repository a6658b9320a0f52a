"""The YAML of a VM is assembled from fragments, and equals PyYAML's output for the document."""

from __future__ import annotations

import pytest
import yaml

from blixard.model.vm import DiskSpec, Firmware, NicSpec, Power, VmSpec
from blixard.scheduler.vm.update import DeclaredVm
from blixard.services.views.records import vm_yaml

FULL = VmSpec(
    name="web-1",
    description="front end: the shop's",
    labels={"tier": "web", "9": "12", "on": "yes"},
    image="debian:13.1",
    vcpus=2,
    memory_mib=2048,
    disk_mib=20480,
    nics=(NicSpec(network="nat", mac="52:54:00:12:34:56"), NicSpec(network="lan", mac="")),
    hostname="web-1",
    user_data="a secret",
    network_config="version: 2\nethernets: {}\n",
    firmware=Firmware.UEFI,
    disks=(DiskSpec(volume="data", size_mib=10, read_only=True),),
)


@pytest.mark.parametrize("spec", [VmSpec(name="a"), FULL], ids=["plain", "full"])
@pytest.mark.parametrize("fingerprint", ["", "0" * 64])
def test_vm_yaml_equals_the_output_of_pyyaml(spec: VmSpec, fingerprint: str) -> None:
    declared = {
        "state": "started",
        "name": spec.name,
        "description": spec.description,
        "labels": dict(sorted(spec.labels.items())),
        "image": spec.image,
        "vcpus": spec.vcpus,
        "memory_mib": spec.memory_mib,
        "disk_mib": spec.disk_mib,
        "nics": [{"network": nic.network, "mac": nic.mac} for nic in spec.nics],
        "hostname": spec.hostname,
        "user_data": f"hmac-sha256:{fingerprint}" if fingerprint else "",
        "network_config": spec.network_config,
        "firmware": spec.firmware.value,
        "graphics": spec.graphics.value,
        "max_vcpus": 0,
        "max_memory_mib": 0,
        "disks": [
            {"volume": disk.volume, "size_mib": disk.size_mib, "read_only": disk.read_only}
            for disk in spec.disks
        ],
        "cdrom": "",
        "autostart": "previous",
        "autostart_order": 0,
        "autostart_delay_seconds": 0,
        "placement": {},
    }
    expected = yaml.safe_dump(declared, sort_keys=False, allow_unicode=True)
    for _ in range(2):  # the second call uses the cache
        assert vm_yaml(DeclaredVm(spec, Power.RUNNING, fingerprint)) == expected
