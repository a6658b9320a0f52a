"""Finds the pairs of nodes that libvirt takes for one host. Pure."""

from __future__ import annotations

from blixard.model.replicated.records import NodeRecord

NEW_HOST_UUID = (
    "set host_uuid in /etc/libvirt/libvirtd.conf to the output of 'systemd-id128 --uuid new', and "
    "run 'systemctl restart libvirtd'"
)


def same_host_blocker(source: NodeRecord, target: NodeRecord) -> str:
    """Return why libvirt would refuse a live migration between two nodes, or ''."""
    if not source.host_uuid or source.host_uuid != target.host_uuid:
        return ""
    return (
        f"libvirt refuses a live migration between nodes {source.name} and {target.name}, because "
        f"they have the same host UUID: on {max(source.name, target.name)}, {NEW_HOST_UUID}"
    )
