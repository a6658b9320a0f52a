"""Gives a guest's QEMU the group ID by which the host keeps it from the loopback address. No I/O.

Source: https://libvirt.org/formatdomain.html#security-label
"""

from __future__ import annotations

from xml.etree.ElementTree import Element, SubElement

from blixard.hypervisor.security_groups.loopback import GROUP_ID

_LABEL = "seclabel[@model='dac'][@type='static']"


def confined_user(root: Element) -> str:
    """Return the user as which QEMU runs with the group ID; '' if the definition lacks that ID."""
    user, _, group = root.findtext(f"{_LABEL}/label", "").partition(":")
    return user if group == f"+{GROUP_ID}" else ""


def set_confined_user(root: Element, user: str) -> bool:
    """Let QEMU run as `user` with the group ID, or for '' as usual. Return whether that is new."""
    if confined_user(root) == user:
        return False
    for old in root.findall("seclabel[@model='dac']"):
        root.remove(old)
    if user:
        label = SubElement(root, "seclabel", type="static", model="dac", relabel="yes")
        SubElement(label, "label").text = f"{user}:+{GROUP_ID}"
    return True
