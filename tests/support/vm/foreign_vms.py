"""Sample VM descriptions in the formats of Proxmox, VMware and virt-manager."""

from __future__ import annotations

import hashlib
import struct
import subprocess
from pathlib import Path

from blixard.model.formats.boot_state import VARIABLES_BYTES
from tests.support.vm.archives import pack_tar

PROXMOX = """\
#Buchf%C3%BChrung%3A ask Kim
agent: 1
bios: ovmf
boot: order=ide2;scsi1;net0
cores: 2
cpu: x86-64-v2-AES
efidisk0: local:104/vm-104-disk-0.qcow2,efitype=4m,pre-enrolled-keys=0,size=528K
ide2: local:iso/virtio-win.iso,media=cdrom,size=708140K
machine: pc-q35-8.1
memory: 256
meta: creation-qemu=8.1.5,ctime=1714000000
name: Books-PVE
net0: e1000=BC:24:11:5E:0A:01,bridge=vmbr0,firewall=1,tag=20
numa: 0
ostype: win11
parent: before-update
scsi0: local:104/vm-104-disk-3.raw,iothread=1,size=3M
scsi1: local:104/vm-104-disk-1.qcow2,discard=on,iothread=1,size=48M
scsihw: virtio-scsi-single
smbios1: uuid=0b9f6f0e-5d0b-4c57-9d0e-0d6b1f0c7a11
sockets: 1
tpmstate0: local:104/vm-104-disk-2.raw,size=4M,version=v2.0
unused0: local:104/vm-104-disk-9.qcow2
vmgenid: 6c1f0d55-5a4c-4d0f-8a55-2f1f6c1b9e02

[before-update]
cores: 1
memory: 8192
scsi0: local:104/vm-104-disk-7.raw,size=3M
snaptime: 1714000100
"""

DOMAIN = """\
<domain type="qemu">
  <name>{name}</name>
  <title>Books</title>
  <description>Buchführung,
ask Kim</description>
  <metadata>
    <libosinfo:libosinfo xmlns:libosinfo="http://libosinfo.org/xmlns/libvirt/domain/1.0">
      <libosinfo:os id="http://microsoft.com/win/11"/>
    </libosinfo:libosinfo>
  </metadata>
  <memory unit="KiB">262144</memory>
  <vcpu placement="static">1</vcpu>
  <os>
    <type arch="x86_64" machine="q35">hvm</type>
    <loader readonly="yes" type="pflash">/usr/share/OVMF/OVMF_CODE_4M.fd</loader>
    <nvram template="/usr/share/OVMF/OVMF_VARS_4M.fd">{directory}/books_VARS.fd</nvram>
  </os>
  <features><acpi/><apic/><hyperv mode="custom"><relaxed state="on"/></hyperv></features>
  <clock offset="localtime"/>
  <devices>
    <disk type="file" device="disk">
      <driver name="qemu" type="raw"/>
      <source file="{directory}/data.img"/>
      <target dev="sda" bus="sata"/>
    </disk>
    <disk type="file" device="disk">
      <driver name="qemu" type="qcow2"/>
      <source file="{directory}/système.qcow2"/>
      <target dev="sdb" bus="sata"/>
      <boot order="1"/>
    </disk>
    <disk type="file" device="cdrom"><target dev="sdc" bus="sata"/><readonly/></disk>
    <interface type="user"><mac address="52:54:00:aa:bb:06"/><model type="e1000e"/></interface>
    <serial type="pty"/>
    <channel type="unix"><target type="virtio" name="org.qemu.guest_agent.0"/></channel>
    <tpm model="tpm-crb"><backend type="emulator" version="2.0"/></tpm>
    <graphics type="vnc"><listen type="none"/></graphics>
    <sound model="ich9"/>
  </devices>
</domain>
"""


def _item(instance: int, kind: int, **fields: object) -> str:
    fields |= {"InstanceID": instance, "ResourceType": kind}
    lines = (f"        <rasd:{tag}>{text}</rasd:{tag}>\n" for tag, text in sorted(fields.items()))
    return f"      <Item>\n{''.join(lines)}      </Item>\n"


_FORMAT = "http://www.vmware.com/interfaces/specifications/vmdk.html#streamOptimized"
_CIM = "http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2"
_HARDWARE = (
    _item(1, 3, AllocationUnits="hertz * 10^6", VirtualQuantity=2),
    _item(2, 4, AllocationUnits="byte * 2^20", VirtualQuantity=256),
    _item(3, 6, Address=0, ResourceSubType="lsilogicsas"),
    _item(4, 5, Address=1),
    _item(5, 15, AddressOnParent=0, Parent=4, ResourceSubType="vmware.cdrom.remotepassthrough"),
    _item(6, 17, AddressOnParent=0, HostResource="ovf:/disk/vmdisk1", Parent=3),
    _item(7, 17, AddressOnParent=1, HostResource="ovf:/disk/vmdisk2", Parent=3),
    _item(8, 17, AddressOnParent=2, HostResource="ovf:/disk/vmdisk3", Parent=3),
    _item(9, 10, Address="00:50:56:A1:B2:C3", Connection="VM Network", ResourceSubType="VmxNet3"),
    _item(10, 10, Connection="Backup", ResourceSubType="E1000"),
)
OVF = f"""\
<?xml version="1.0" encoding="UTF-8"?>
<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1"
    xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1" xmlns:vmw="http://www.vmware.com/schema/ovf"
    xmlns:rasd="{_CIM}/CIM_ResourceAllocationSettingData">
  <References>
    <File ovf:href="shop-disk1.vmdk" ovf:id="file1"/>
    <File ovf:href="shop%20data.vmdk" ovf:id="file2"/>
    <File ovf:href="shop.nvram" ovf:id="file3"/>
  </References>
  <DiskSection>
    <Info>Virtual disk information</Info>
    <Disk ovf:capacity="48" ovf:capacityAllocationUnits="byte * 2^20" ovf:diskId="vmdisk1"
        ovf:fileRef="file1" ovf:format="{_FORMAT}"/>
    <Disk ovf:capacity="3145728" ovf:diskId="vmdisk2" ovf:fileRef="file2" ovf:format="{_FORMAT}"/>
    <Disk ovf:capacity="1" ovf:capacityAllocationUnits="byte * 2^30" ovf:diskId="vmdisk3"/>
  </DiskSection>
  <VirtualSystem ovf:id="shop">
    <Info>A virtual machine</Info>
    <Name>Café Shop (prod)</Name>
    <OperatingSystemSection ovf:id="96" vmw:osType="debian12_64Guest"/>
    <VirtualHardwareSection>
{"".join(_HARDWARE)}\
      <vmw:Config ovf:required="false" vmw:key="firmware" vmw:value="efi"/>
      <vmw:Config ovf:required="false" vmw:key="bootOptions.efiSecureBootEnabled"
          vmw:value="false"/>
    </VirtualHardwareSection>
  </VirtualSystem>
</Envelope>
"""

DATA = b"the books of 2026".ljust(3 << 20, b"\0")
VARIABLES = struct.pack("<32xQ4s", VARIABLES_BYTES, b"_FVH").ljust(VARIABLES_BYTES, b"\xff")
TPM_STATE = struct.pack(">BBHHI", 2, 1, 10, 0, 14) + b"keys"
"""VARIABLES and TPM_STATE have only valid headers, for tests that run no guest."""


def convert(source: Path, target: Path, format_: str) -> Path:
    """Convert a disk to another format. A vmdk is stream-optimized, as VMware exports it."""
    options = ("-o", "subformat=streamOptimized") if format_ == "vmdk" else ()
    subprocess.run(("qemu-img", "convert", "-O", format_, *options, source, target), check=True)
    return target


def write_ovf_export(directory: Path, system: Path) -> Path:
    """Write `OVF` and its files as ovftool does, with `system` as the first disk.

    Return the path of the .ovf file.
    """
    (directory / "data").write_bytes(DATA)
    files = (
        convert(system, directory / "shop-disk1.vmdk", "vmdk"),
        convert(directory / "data", directory / "shop data.vmdk", "vmdk"),
    )
    (directory / "shop.nvram").write_bytes(b"MRVN")
    sums = (
        f"SHA256({file.name})= {hashlib.sha256(file.read_bytes()).hexdigest()}\n" for file in files
    )
    (directory / "shop.mf").write_text("".join(sums))
    (directory / "shop.ovf").write_text(OVF, encoding="utf-8")
    return directory / "shop.ovf"


def ova(directory: Path, *names: str) -> bytes:
    """Pack the files written by `write_ovf_export` as an OVA, or only `names` in the given
    order.
    """
    names = names or ("shop.ovf", "shop.mf", "shop-disk1.vmdk", "shop data.vmdk", "shop.nvram")
    return pack_tar(*((name, (directory / name).read_bytes()) for name in names))


def write_proxmox_vm(root: Path, system: Path, variables: Path, tpm: bytes) -> Path:
    """Write the files of `PROXMOX` under `root` in Proxmox's layout. Return the config path."""
    images, conf = root / "var/lib/vz/images/104", root / "etc/pve/qemu-server/104.conf"
    for directory in (images, conf.parent):
        directory.mkdir(parents=True)
    convert(variables, images / "vm-104-disk-0.qcow2", "qcow2")
    convert(system, images / "vm-104-disk-1.qcow2", "qcow2")
    (images / "vm-104-disk-2.raw").write_bytes(tpm.ljust(4 << 20, b"\0"))
    (images / "vm-104-disk-3.raw").write_bytes(DATA)
    conf.write_text(PROXMOX)
    return conf


def has_sample_data(volume: Path, scratch: Path) -> bool:
    """Return whether a volume's content equals `DATA`."""
    command = ("qemu-img", "convert", "-U", "-f", "qcow2", "-O", "raw", volume, scratch / "read")
    subprocess.run(command, check=True)
    return (scratch / "read").read_bytes() == DATA
