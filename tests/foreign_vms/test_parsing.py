"""Parsing VM descriptions as hypervisors write them, after editing, and when they are invalid."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from blixard.foreign_vms import conversion
from blixard.foreign_vms.detect import read
from blixard.foreign_vms.machine import ForeignNic, Machine, MachineFile
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState, tpm_in, variables_in
from blixard.model.hardware import DiskBus, GuestClock, GuestOs, NicModel
from blixard.model.vm import CloudInitSeed, DiskSpec, Firmware, Graphics, Isolation, NicSpec, VmSpec
from tests.support.vm.foreign_vms import DOMAIN, OVF, PROXMOX, TPM_STATE, VARIABLES

XML = DOMAIN.format(name="books", directory="/srv/vm")
KINDS = {"proxmox": PROXMOX, "ovf": OVF, "domain": XML}


def parse_modified(text: str, old: str, new: str) -> Machine:
    assert old in text
    return read(text.replace(old, new).encode())


def spec_of(machine: Machine) -> VmSpec:
    return conversion.spec_for(machine, conversion.name_for(machine), ())


def test_proxmox_configuration_is_parsed() -> None:
    machine = read(PROXMOX.encode())
    assert spec_of(machine) == VmSpec(
        cloud_init_seed=CloudInitSeed.AUTO,
        isolation=Isolation.STANDARD,
        name="books-pve",
        description="Buchführung: ask Kim",
        vcpus=2,
        memory_mib=256,
        nics=(NicSpec(mac="bc:24:11:5e:0a:01"),),
        disks=(DiskSpec("disk2-books-pve", 3),),
        firmware=Firmware.UEFI,
        graphics=Graphics.VNC,
        os=GuestOs.WINDOWS_11,
        disk_bus=DiskBus.SCSI,
        nic_model=NicModel.E1000,
        clock=GuestClock.LOCAL,
        tpm=True,
        hyperv=True,
        generation_id=True,
        smbios_uuid="0b9f6f0e-5d0b-4c57-9d0e-0d6b1f0c7a11",
    )
    assert [(part.label, part.file_name, part.format) for part in machine.parts] == [
        ("efidisk0", "vm-104-disk-0.qcow2", "qcow2"),
        ("tpmstate0", "vm-104-disk-2.raw", "raw"),
        ("scsi1", "vm-104-disk-1.qcow2", "qcow2"),
        ("scsi0", "vm-104-disk-3.raw", "raw"),
    ]
    assert machine.cards[0].network == "bridge vmbr0, VLAN 20, behind the Proxmox firewall"
    differences = "\n".join(machine.differences)
    assert all(word in differences for word in ("virtio-win.iso", "unused0", "before-update"))


def test_proxmox_defaults_and_variants_are_applied() -> None:
    machine = read(b"bootdisk: virtio1\nide0: lvm:vm-1-disk-1\nvirtio1: file=lvm:vm-1-disk-0,ro=1")
    assert (machine.vcpus, machine.memory_mib, machine.clock) == (1, 512, GuestClock.UTC)
    assert machine.disks[0] == MachineFile(
        "virtio1", "vm-1-disk-0", "raw", 0, "virtio", read_only=True
    )
    assert "i440FX" in machine.differences[0]
    assert parse_modified(PROXMOX, "scsihw: virtio-scsi-single\n", "").disks[0].bus == "lsi"
    assert parse_modified(PROXMOX, "memory: 256", "memory: current=300").memory_mib == 300
    assert parse_modified(PROXMOX, "sockets: 1", "sockets: 3").vcpus == 6
    assert parse_modified(PROXMOX, "numa: 0", "localtime: 0").clock is GuestClock.UTC
    assert parse_modified(PROXMOX, "keys=0", "keys=1").secure_boot
    assert parse_modified(PROXMOX, "v2.0", "v1.2").tpm_state is None


def test_vmware_ovf_is_parsed() -> None:
    machine = read(OVF.encode())
    assert spec_of(machine) == VmSpec(
        cloud_init_seed=CloudInitSeed.AUTO,
        isolation=Isolation.STANDARD,
        name="cafe-shop-prod",
        vcpus=2,
        memory_mib=256,
        nics=(NicSpec(mac="00:50:56:a1:b2:c3"), NicSpec()),
        disks=(DiskSpec("disk2-cafe-shop-prod", 3), DiskSpec("disk3-cafe-shop-prod", 1024)),
        firmware=Firmware.UEFI,
        graphics=Graphics.VNC,
        os=GuestOs.LINUX,
        disk_bus=DiskBus.SATA,
        nic_model=NicModel.VMXNET3,
    )
    assert [part.file for part in machine.parts] == ["shop-disk1.vmdk", "shop data.vmdk"]
    assert parse_modified(OVF, 'vmw:value="false"', 'vmw:value="true"').secure_boot
    assert parse_modified(OVF, "byte * 2^20</", "GigaBytes</").memory_mib == 256 * 1024


@pytest.mark.parametrize(
    ("guest_type", "kind", "windows"),
    [
        ("windows11_64Guest", GuestOs.WINDOWS_11, True),
        ("windows9_64Guest", GuestOs.WINDOWS_10, True),
        ("windows9Server64Guest", GuestOs.WINDOWS_SERVER, True),
        ("windows2019srvNext_64Guest", GuestOs.WINDOWS_SERVER, True),
        ("windows7Guest", GuestOs.OTHER, True),
        ("darwin19_64Guest", GuestOs.OTHER, False),
    ],
)
def test_vmware_guest_types_map_to_an_os_and_clock(
    guest_type: str, kind: GuestOs, windows: bool
) -> None:
    machine = parse_modified(OVF, "debian12_64Guest", guest_type)
    assert (machine.os, machine.clock is GuestClock.LOCAL) == (kind, windows)


def test_appliance_with_several_sizes_uses_its_default() -> None:
    sizes = '<Configuration ovf:id="s"/><Configuration ovf:id="m" ovf:default="true"/>'
    options = f"<DeploymentOptionSection>{sizes}</DeploymentOptionSection>"
    text = OVF.replace("<DiskSection>", f"{options}<DiskSection>")
    items = "".join(
        f'<Item ovf:configuration="{size}"><rasd:ResourceType>3</rasd:ResourceType>'
        f"<rasd:VirtualQuantity>{count}</rasd:VirtualQuantity></Item>"
        for size, count in (("m l", 4), ("s", 1))
    )
    section = "<VirtualHardwareSection>"
    assert parse_modified(text, section, section + items).vcpus == 4


def test_virt_manager_domain_is_parsed() -> None:
    machine = read(XML.encode())
    spec = spec_of(machine)
    assert (spec.description, spec.os) == ("Books: Buchführung, ask Kim", GuestOs.WINDOWS_11)
    assert (spec.disk_bus, spec.nic_model) == (DiskBus.SATA, NicModel.E1000E)
    assert (spec.firmware, spec.secure_boot, spec.tpm) == (Firmware.UEFI, False, True)
    assert (spec.clock, spec.hyperv, spec.memory_mib) == (GuestClock.LOCAL, True, 256)
    assert [part.label for part in machine.parts] == ["nvram", "tpm", "sdb", "sda"]
    assert machine.differences == ("the sound card is not imported",)
    assert parse_modified(XML, 'type="pflash"', 'type="pflash" secure="yes"').secure_boot
    assert parse_modified(XML, '"KiB">262144', '"GB">2').memory_mib == 1907
    assert parse_modified(XML, 'bus="sata"', 'bus="scsi"').disks[0].bus == "lsilogic"


SAVED: dict[str, Callable[[str], bytes]] = {
    "with a byte order mark": lambda text: text.encode("utf-8-sig"),
    "by PowerShell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "pasted": lambda text: ("\n\n  " + text.replace("\n", " \n")).encode(),
}


@pytest.mark.parametrize("saved", SAVED)
@pytest.mark.parametrize("kind", KINDS)
def test_encoding_and_whitespace_do_not_change_the_result(kind: str, saved: str) -> None:
    again, clean = read(SAVED[saved](KINDS[kind])), read(KINDS[kind].encode())
    assert (spec_of(again), again.parts) == (spec_of(clean), clean.parts)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (PROXMOX.replace("cores: 2", "cores = 2"), "line 5 is 'cores = 2'"),
        (
            PROXMOX.replace("numa: 0", "memory: 512"),
            "line 14 sets memory again with a different value",
        ),
        (PROXMOX.replace("memory: 256", "memory: 4G"), "memory is '4G'"),
        (PROXMOX.replace("numa: 0", "vmstate: local:state"), "hibernated"),
        ("rootfs: local:101/vm-101-disk-0.raw", "container"),
        ("name: diskless\nide2: none,media=cdrom", "lists no disk"),
        (
            "".join(f"scsi{n}: a:b{n}\n" for n in range(18)),
            "18 disks, but a VM can have at most 17",
        ),
        ('.encoding = "UTF-8"\nvirtualHW.version = "19"\n', "ovftool"),
        (OVF.replace('"vmdisk3"/>', "“vmdisk3”/>"), "line 15"),
        (OVF.replace('ovf:id="file2"', 'ovf:id="file2" ovf:chunkSize="9"'), "chunks"),
        (OVF.replace('ovf:id="file2"', 'ovf:id="other"'), "no file for disk vmdisk2"),
        (OVF.replace('ovf:fileRef="file1"', ""), "is not a file: choose another root disk"),
        (OVF.replace("byte * 2^20</", "pages</"), "'pages' is unknown"),
        (OVF.replace("</Envelope>", "<VirtualSystem/></Envelope>"), "2 VMs"),
        ('<!-- <a> --><!DOCTYPE d [<!ENTITY e "x">]><domain>&e;</domain>', "DOCTYPE"),
        (XML.replace("x86_64", "aarch64"), "aarch64"),
        ("<html><body>Log in</body></html>", "<html>"),
        ("\x1b[2J" + "x" * 9000, "line 1"),
    ],
    ids=range(18),
)
def test_invalid_description_error_names_the_problem(text: str, expected: str) -> None:
    with pytest.raises(BlixardError) as caught:
        read(text.encode())
    message = caught.value.message
    assert caught.value.code is Code.INVALID_ARGUMENT
    assert expected in message and message.isprintable() and len(message) < 300


def test_legacy_encoding_is_not_guessed() -> None:
    with pytest.raises(BlixardError, match="line 4: not UTF-8"):
        read(XML.encode("cp1252"))


@pytest.mark.parametrize("kind", KINDS)
def test_description_missing_any_line_is_parsed_or_rejected(kind: str) -> None:
    lines = KINDS[kind].splitlines(keepends=True)
    for index in range(len(lines)):
        try:
            spec_of(read("".join(lines[:index] + lines[index + 1 :]).encode()))
        except BlixardError as error:
            assert error.code is Code.INVALID_ARGUMENT


def test_differences_are_listed() -> None:
    cards = (
        ForeignNic("52:54:00:00:00:01", "pcnet"),
        ForeignNic("52-54-00-00-00-0A", "e1000", "bridge br7"),
    )
    disks = (
        MachineFile("hda", "a", bus="ide"),
        MachineFile("sdb", "b", bus="sata", read_only=True),
    )
    machine = Machine(firmware=Firmware.UEFI, tpm=True, disks=disks, cards=cards)
    spec = conversion.spec_for(machine, "old", {"52:54:00:00:00:01"})
    assert spec.nics == (NicSpec(), NicSpec(mac="52:54:00:00:00:0a"))
    tpm, variables, *others = conversion.differences(machine, spec, BootState())
    assert "new and empty" in tpm and "variables are reset" in variables
    assert all(warning.startswith("Linux names interface") for warning in others[-2:])
    assert others[:-2] == [
        "disk hda is on bus sata instead of ide",
        "disk sdb becomes volume disk2-old, which is writable",
        "interface 1 has the model e1000 instead of pcnet",
        "interface 1 has a new MAC address, so the guest's settings for the old address do not "
        "apply",
        "interface 2 is on network user; it was on bridge br7",
    ]
    tpm, *rest = conversion.differences(machine, spec, BootState(VARIABLES, TPM_STATE))
    assert "keeps its keys" in tpm and rest == others


def test_only_compatible_uefi_variables_and_tpm_states_are_imported() -> None:
    assert variables_in(VARIABLES + bytes(1 << 20)) == VARIABLES, "padding of the volume is dropped"
    small = VARIABLES.replace(b"\x00\x40\x08", b"\x00\x00\x02", 1)
    assert [variables_in(data) for data in (small, VARIABLES[:-1], b"MRVN")] == [b""] * 3
    assert tpm_in(TPM_STATE) == TPM_STATE
    encrypted = TPM_STATE[:5] + b"\x02" + TPM_STATE[6:]
    assert [tpm_in(data) for data in (encrypted, TPM_STATE[:-1], bytes(4096))] == [b""] * 3
