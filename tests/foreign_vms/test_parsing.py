"""Descriptions as their hypervisors write them, as people save them again, and broken."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from blixard.foreign_vms import conversion
from blixard.foreign_vms.detect import read
from blixard.foreign_vms.machine import ForeignNic, Machine, MachineFile
from blixard.model.boot_state import BootState, tpm_in, variables_in
from blixard.model.errors import BlixardError, Code
from blixard.model.hardware import DiskBus, GuestClock, GuestOs, NicModel
from blixard.model.vm import DiskSpec, Firmware, Graphics, NicSpec, VmSpec
from tests.support.vm.foreign_vms import DOMAIN, OVF, PROXMOX, TPM_STATE, VARIABLES

XML = DOMAIN.format(name="books", directory="/srv/vm")
KINDS = {"proxmox": PROXMOX, "ovf": OVF, "domain": XML}


def changed(text: str, old: str, new: str) -> Machine:
    assert old in text
    return read(text.replace(old, new).encode())


def fitted(machine: Machine) -> VmSpec:
    return conversion.spec_for(machine, conversion.name_for(machine), ())


def test_proxmox() -> None:
    machine = read(PROXMOX.encode())
    assert fitted(machine) == VmSpec(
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
    )
    assert [(part.label, part.file_name, part.format) for part in machine.parts] == [
        ("efidisk0", "vm-104-disk-0.qcow2", "qcow2"),
        ("tpmstate0", "vm-104-disk-2.raw", "raw"),
        ("scsi1", "vm-104-disk-1.qcow2", "qcow2"),
        ("scsi0", "vm-104-disk-3.raw", "raw"),
    ]
    assert machine.cards[0].network == "bridge vmbr0, VLAN 20, behind Proxmox's firewall"
    said = "\n".join(machine.differences)
    assert all(word in said for word in ("virtio-win.iso", "unused0", "before-update"))


def test_what_proxmox_leaves_unsaid() -> None:
    machine = read(b"bootdisk: virtio1\nide0: lvm:vm-1-disk-1\nvirtio1: file=lvm:vm-1-disk-0,ro=1")
    assert (machine.vcpus, machine.memory_mib, machine.clock) == (1, 512, GuestClock.UTC)
    assert machine.disks[0] == MachineFile(
        "virtio1", "vm-1-disk-0", "raw", 0, "virtio", read_only=True
    )
    assert "i440FX" in machine.differences[0]
    assert changed(PROXMOX, "scsihw: virtio-scsi-single\n", "").disks[0].bus == "lsi"
    assert changed(PROXMOX, "memory: 256", "memory: current=300").memory_mib == 300
    assert changed(PROXMOX, "sockets: 1", "sockets: 3").vcpus == 6
    assert changed(PROXMOX, "numa: 0", "localtime: 0").clock is GuestClock.UTC
    assert changed(PROXMOX, "keys=0", "keys=1").secure_boot
    assert changed(PROXMOX, "v2.0", "v1.2").tpm_state is None


def test_vmware() -> None:
    machine = read(OVF.encode())
    assert fitted(machine) == VmSpec(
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
    assert changed(OVF, 'vmw:value="false"', 'vmw:value="true"').secure_boot
    assert changed(OVF, "byte * 2^20</", "GigaBytes</").memory_mib == 256 * 1024


@pytest.mark.parametrize(
    ("named", "kind", "windows"),
    [
        ("windows11_64Guest", GuestOs.WINDOWS_11, True),
        ("windows9_64Guest", GuestOs.WINDOWS_10, True),
        ("windows9Server64Guest", GuestOs.WINDOWS_SERVER, True),
        ("windows2019srvNext_64Guest", GuestOs.WINDOWS_SERVER, True),
        ("windows7Guest", GuestOs.OTHER, True),
        ("darwin19_64Guest", GuestOs.OTHER, False),
    ],
)
def test_the_systems_of_vmware(named: str, kind: GuestOs, windows: bool) -> None:
    machine = changed(OVF, "debian12_64Guest", named)
    assert (machine.os, machine.clock is GuestClock.LOCAL) == (kind, windows)


def test_an_appliance_in_several_sizes_has_its_default_one() -> None:
    sizes = '<Configuration ovf:id="s"/><Configuration ovf:id="m" ovf:default="true"/>'
    options = f"<DeploymentOptionSection>{sizes}</DeploymentOptionSection>"
    text = OVF.replace("<DiskSection>", f"{options}<DiskSection>")
    items = "".join(
        f'<Item ovf:configuration="{size}"><rasd:ResourceType>3</rasd:ResourceType>'
        f"<rasd:VirtualQuantity>{count}</rasd:VirtualQuantity></Item>"
        for size, count in (("m l", 4), ("s", 1))
    )
    section = "<VirtualHardwareSection>"
    assert changed(text, section, section + items).vcpus == 4


def test_virt_manager() -> None:
    machine = read(XML.encode())
    spec = fitted(machine)
    assert (spec.description, spec.os) == ("Books: Buchführung, ask Kim", GuestOs.WINDOWS_11)
    assert (spec.disk_bus, spec.nic_model) == (DiskBus.SATA, NicModel.E1000E)
    assert (spec.firmware, spec.secure_boot, spec.tpm) == (Firmware.UEFI, False, True)
    assert (spec.clock, spec.hyperv, spec.memory_mib) == (GuestClock.LOCAL, True, 256)
    assert [part.label for part in machine.parts] == ["nvram", "tpm", "sdb", "sda"]
    assert machine.differences == ("the sound card does not come along",)
    assert changed(XML, 'type="pflash"', 'type="pflash" secure="yes"').secure_boot
    assert changed(XML, '"KiB">262144', '"GB">2').memory_mib == 1907
    assert changed(XML, 'bus="sata"', 'bus="scsi"').disks[0].bus == "lsilogic"


SAVED: dict[str, Callable[[str], bytes]] = {
    "with a byte order mark": lambda text: text.encode("utf-8-sig"),
    "by PowerShell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "pasted": lambda text: ("\n\n  " + text.replace("\n", " \n")).encode(),
}


@pytest.mark.parametrize("saved", SAVED)
@pytest.mark.parametrize("kind", KINDS)
def test_saved_again_it_says_the_same(kind: str, saved: str) -> None:
    again, clean = read(SAVED[saved](KINDS[kind])), read(KINDS[kind].encode())
    assert (fitted(again), again.parts) == (fitted(clean), clean.parts)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (PROXMOX.replace("cores: 2", "cores = 2"), "line 5 is 'cores = 2'"),
        (PROXMOX.replace("numa: 0", "memory: 512"), "line 14 gives memory a second value"),
        (PROXMOX.replace("memory: 256", "memory: 4G"), "memory is '4G'"),
        (PROXMOX.replace("numa: 0", "vmstate: local:state"), "hibernated"),
        ("rootfs: local:101/vm-101-disk-0.raw", "container"),
        ("name: diskless\nide2: none,media=cdrom", "names no disk"),
        ("".join(f"scsi{n}: a:b{n}\n" for n in range(18)), "18 disks, and a VM at most 17"),
        ('.encoding = "UTF-8"\nvirtualHW.version = "19"\n', "ovftool"),
        (OVF.replace('"vmdisk3"/>', "“vmdisk3”/>"), "line 15"),
        (OVF.replace('ovf:id="file2"', 'ovf:id="file2" ovf:chunkSize="9"'), "chunks"),
        (OVF.replace('ovf:id="file2"', 'ovf:id="other"'), "no file for disk vmdisk2"),
        (OVF.replace('ovf:fileRef="file1"', ""), "which it boots from, is no file"),
        (OVF.replace("byte * 2^20</", "pages</"), "'pages' is unknown"),
        (OVF.replace("</Envelope>", "<VirtualSystem/></Envelope>"), "2 machines"),
        ('<!-- <a> --><!DOCTYPE d [<!ENTITY e "x">]><domain>&e;</domain>', "DOCTYPE"),
        (XML.replace("x86_64", "aarch64"), "aarch64"),
        ("<html><body>Log in</body></html>", "<html>"),
        ("\x1b[2J" + "x" * 9000, "line 1"),
    ],
    ids=range(18),
)
def test_what_is_wrong_is_named(text: str, says: str) -> None:
    with pytest.raises(BlixardError) as caught:
        read(text.encode())
    message = caught.value.message
    assert caught.value.code is Code.INVALID_ARGUMENT
    assert says in message and message.isprintable() and len(message) < 300


def test_an_old_encoding_is_not_guessed() -> None:
    with pytest.raises(BlixardError, match="line 4: not UTF-8"):
        read(XML.encode("cp1252"))


@pytest.mark.parametrize("kind", KINDS)
def test_without_any_one_line_it_is_read_or_refused(kind: str) -> None:
    lines = KINDS[kind].splitlines(keepends=True)
    for place in range(len(lines)):
        try:
            fitted(read("".join(lines[:place] + lines[place + 1 :]).encode()))
        except BlixardError as error:
            assert error.code is Code.INVALID_ARGUMENT


def test_what_differs() -> None:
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
    assert "new, empty" in tpm and "new variables" in variables
    assert others == [
        "disk hda is on sata, not ide",
        "disk sdb is the volume disk2-old, which can be written",
        "card 1 has the model e1000, not pcnet",
        "card 1 has a new MAC address",
        "card 2 is on network user; it was on bridge br7",
    ]
    tpm, *rest = conversion.differences(machine, spec, BootState(VARIABLES, TPM_STATE))
    assert "has its keys" in tpm and rest == others


def test_only_variables_and_states_that_fit_come_along() -> None:
    assert variables_in(VARIABLES + bytes(1 << 20)) == VARIABLES, "a volume is longer"
    small = VARIABLES.replace(b"\x00\x40\x08", b"\x00\x00\x02", 1)
    assert [variables_in(one) for one in (small, VARIABLES[:-1], b"MRVN")] == [b""] * 3
    assert tpm_in(TPM_STATE) == TPM_STATE
    encrypted = TPM_STATE[:5] + b"\x02" + TPM_STATE[6:]
    assert [tpm_in(one) for one in (encrypted, TPM_STATE[:-1], bytes(4096))] == [b""] * 3
