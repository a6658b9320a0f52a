"""OVF descriptions with the elements that oVirt's OvfOvaWriter produces."""

from __future__ import annotations

import pytest

from blixard.foreign_vms import conversion, detect
from blixard.foreign_vms.machine import CHIPSET_DIFFERENCE
from blixard.model.formats.boot_state import BootState
from blixard.model.hardware import DiskBus, GuestOs
from blixard.model.vm import Firmware, VmSpec

VM_ID = "3f0a6c1e-92d4-4b7a-8c55-1d2e3f4a5b6c"
DISKS = "".join(
    f'<Disk ovf:diskId="{name}" ovf:capacity="1" ovf:capacityAllocationUnits="byte * 2^30" '
    f'ovf:parentRef="" ovf:fileRef="{name}" ovf:volume-format="RAW" ovf:boot="{boot}" '
    f'ovf:disk-interface="{bus}"/>'
    for name, boot, bus in (("data", "false", "VirtIO"), ("system", "true", "VirtIO_SCSI"))
)
EXPORT = f"""<ovf:Envelope>
<References>
  <File ovf:href="data" ovf:id="data"/><File ovf:href="system" ovf:id="system"/>
  <File ovf:href="nvram.dat" ovf:id="nvram.dat"/>
</References>
<DiskSection>{DISKS}</DiskSection>
<VirtualSystem ovf:id="{VM_ID}">
  <Name>ledger</Name><Description>Accounts</Description><Comment/><Generation>4</Generation>
  <IsStateless>false</IsStateless><AutoStartup>true</AutoStartup><BiosType>2</BiosType>
  <SerialNumberPolicy>2</SerialNumberPolicy><CustomSerialNumber>SN-7</CustomSerialNumber>
  <OperatingSystemSection><Description>Windows 2019 x64</Description></OperatingSystemSection>
  <VirtualHardwareSection>
    <Item><ResourceType>3</ResourceType><VirtualQuantity>2</VirtualQuantity></Item>
    <Item><ResourceType>4</ResourceType><AllocationUnits>MegaBytes</AllocationUnits>
      <VirtualQuantity>512</VirtualQuantity></Item>
    <Item><ResourceType>17</ResourceType><HostResource>ovf:/disk/data</HostResource>
      <IsPlugged>false</IsPlugged><IsReadOnly>true</IsReadOnly></Item>
    <Item><ResourceType>17</ResourceType><HostResource>ovf:/disk/system</HostResource>
      <Parent>00000000-0000-0000-0000-000000000000</Parent><Type>disk</Type></Item>
    <Item><ResourceType>10</ResourceType><ResourceSubType>3</ResourceSubType>
      <Connection>ovirtmgmt</Connection><Linked>true</Linked><IsPlugged>true</IsPlugged>
      <MACAddress>56:6f:00:00:00:01</MACAddress><Address>{{type=pci, bus=0x01}}</Address></Item>
    <Item><ResourceType>32768</ResourceType><Type>video</Type><Device>qxl</Device></Item>
    <Item><ResourceType>0</ResourceType><Caption>TPM</Caption><Type>tpm</Type></Item>
    <Item><ResourceType>0</ResourceType><Type>sound</Type><Device>ich6</Device></Item>
  </VirtualHardwareSection>
</VirtualSystem></ovf:Envelope>"""


def convert(old: str = "", new: str = "") -> tuple[VmSpec, str]:
    assert old in EXPORT
    machine = detect.read(EXPORT.replace(old, new).encode())
    spec = conversion.spec_for(machine, "ledger", ())
    return spec, "\n".join(conversion.differences(machine, spec, BootState()))


def test_bootable_disk_is_the_root_disk() -> None:
    machine = detect.read(EXPORT.encode())
    assert [disk.label for disk in machine.disks] == ["system", "data"]
    assert [part.label for part in machine.parts] == ["data", "system"], "as older clients upload"
    assert machine.disks[0].format == "", "oVirt packs a raw volume as qcow2"
    assert "--root-disk" in convert('boot="true"', 'boot="false"')[1]


def test_hardware_and_identity_are_kept() -> None:
    spec, warnings = convert()
    assert (spec.disk_bus, spec.disks[0].bus) == (DiskBus.SCSI, DiskBus.VIRTIO)
    assert (spec.nic_model, spec.nics[0].mac) == ("virtio", "56:6f:00:00:00:01")
    assert (spec.os, spec.description) == (GuestOs.WINDOWS_SERVER, "Accounts")
    assert (spec.smbios_uuid, spec.smbios_serial) == (VM_ID, "SN-7")
    assert spec.tpm and spec.generation_id and spec.disks[0].read_only
    for reported in ("imported: AutoStartup", "ich6", "nvram.dat", "data was deactivated"):
        assert reported in warnings
    for unreported in ("BiosType", "MAC", "qxl", "UUID", "instead of", "--root-disk"):
        assert unreported not in warnings


@pytest.mark.parametrize("number", [-1, 0, 1, 2, 3])
def test_bios_type(number: int) -> None:
    spec, warnings = convert("<BiosType>2", f"<BiosType>{number}")
    assert (spec.firmware is Firmware.UEFI, spec.secure_boot) == (number >= 2, number == 3)
    assert (CHIPSET_DIFFERENCE in warnings) == (number == 0)
    assert ("BIOS is assumed" in warnings) == (number == -1)


def test_nic_models_and_link_states() -> None:
    models = [convert("SubType>3", f"SubType>{number}")[0].nic_model for number in (1, 2, 6)]
    assert models == ["rtl8139", "e1000", "e1000e"]
    for tag in ("Linked", "IsPlugged"):
        assert not convert(f"<{tag}>true", f"<{tag}>false")[0].nics


def test_serial_number_policies() -> None:
    assert convert("Policy>2", "Policy>1")[0].smbios_serial == VM_ID
    spec, warnings = convert("Policy>2", "Policy>0")
    assert not spec.smbios_serial and "set smbios_serial" in warnings
