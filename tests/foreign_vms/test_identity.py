"""The SMBIOS identity and the generation ID in each description format."""

from __future__ import annotations

import pytest

from blixard.foreign_vms import conversion, detect
from tests.foreign_vms.test_ovirt import EXPORT

UUID, SWAPPED = "421f245c-7fa8-60fa-6af6-a46351ced0eb", "5c241f42-a87f-fa60-6af6-a46351ced0eb"
VMWARE = "42 1f 24 5c 7f a8 60 fa-6a f6 a4 63 51 ce d0 eb"
SYSINFO = "<sysinfo type='smbios'><system><entry name='serial'>SN</entry></system></sysinfo>"
ARGUMENTS = f"<arg value='type=1,uuid={SWAPPED}'/><arg value='vmgenid,guid={UUID}'/>"


def proxmox(lines: str) -> str:
    return f"scsi0: local:disk.raw\n{lines}"


def libvirt(elements: str, smbios_mode: str = "sysinfo") -> str:
    return (
        f"<domain type='kvm'><uuid>{UUID}</uuid><memory>65536</memory>{elements}"
        f"<os><type/><smbios mode='{smbios_mode}'/></os>"
        "<devices><disk><source file='disk.raw'/></disk></devices></domain>"
    )


def ovf(parent: str, element: str) -> str:
    standard = EXPORT.replace("disk-interface", "other").replace("Windows", "Linux")
    return standard.replace(f"</{parent}>", f"{element}</{parent}>")


CASES = {
    "proxmox": (proxmox(f"smbios1: uuid={UUID.upper()},serial=SN\nvmgenid: 1"), UUID, "SN", True),
    "base64": (proxmox("smbios1: base64=1,serial=U04sMQ==\nvmgenid: 0"), "", "SN,1", False),
    "invalid": (proxmox("smbios1: uuid=x,base64=1,serial=/wAKx"), "", "", False),
    "libvirt": (libvirt(f"<genid/>{SYSINFO}"), UUID, "SN", True),
    "unused-sysinfo": (libvirt(SYSINFO, "emulate"), UUID, "", False),
    "blixard": (libvirt(f"<commandline>{ARGUMENTS}</commandline>"), SWAPPED, "", True),
    "vmware": (
        ovf("VirtualHardwareSection", f"<ExtraConfig key='uuid.bios' value='{VMWARE}'/>"),
        SWAPPED,
        f"VMware-{VMWARE}",
        False,
    ),
    "virtualbox": (ovf("VirtualSystem", f"<Machine uuid='{{{UUID}}}'/>"), SWAPPED, "", False),
}


@pytest.mark.parametrize("case", CASES)
def test_identity_is_imported(case: str) -> None:
    text, *expected = CASES[case]
    spec = conversion.spec_for(detect.read(text.encode()), "vm", ())
    assert [spec.smbios_uuid, spec.smbios_serial, spec.generation_id] == expected
