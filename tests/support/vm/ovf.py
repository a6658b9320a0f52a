"""Builds small OVF descriptions from the parts that a test needs."""

from __future__ import annotations

from collections.abc import Sequence

SCSI = 3
"""The instance ID of the SCSI controller that every description has."""


def item(instance: int, kind: int, inner: str = "", **fields: object) -> str:
    """Return a hardware item. `inner` is additional XML inside the item."""
    fields |= {"InstanceID": instance, "ResourceType": kind}
    elements = "".join(f"<rasd:{tag}>{text}</rasd:{tag}>" for tag, text in fields.items())
    return f"<Item>{elements}{inner}</Item>"


def disk_item(name: str, address: int, controller: int = SCSI) -> str:
    """Return the item for disk `name` at an address of a controller."""
    instance = 100 * controller + address
    resource = f"ovf:/disk/{name}"
    return item(instance, 17, AddressOnParent=address, HostResource=resource, Parent=controller)


def ovf_text(
    *hardware: str, disks: Sequence[str] = (), system: str = "", root_address: int = 0
) -> str:
    """Return a VM description with the disk d1 first, plus `hardware` and additional `disks`.

    The file of disk NAME is NAME.img, of 1 MiB. `system` is additional XML in the VirtualSystem.
    """
    names = ("d1", *disks)
    files = "".join(f'<File ovf:id="file-{name}" ovf:href="{name}.img"/>' for name in names)
    section = "".join(
        f'<Disk ovf:diskId="{name}" ovf:capacity="1048576" ovf:fileRef="file-{name}"/>'
        for name in names
    )
    return f"""\
<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1"
    xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1" xmlns:rasd="urn:rasd" xmlns:vmw="urn:vmw"
    xmlns:vbox="urn:vbox" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance">
  <References>{files}</References>
  <DiskSection>{section}</DiskSection>
  <VirtualSystem ovf:id="sample">
    <VirtualHardwareSection>
      {item(1, 3, VirtualQuantity=1)}
      {item(2, 4, VirtualQuantity=64, AllocationUnits="MegaBytes")}
      {item(SCSI, 6, Address=0, ResourceSubType="virtio")}
      {disk_item("d1", root_address)}
      {"".join(hardware)}
    </VirtualHardwareSection>
    {system}
  </VirtualSystem>
</Envelope>
"""
