"""Formats nodes."""

from __future__ import annotations

from collections.abc import Iterable

from blixard.cli.base.tables import pairs, table
from blixard.cli.views.records import mapping, moment
from blixard.model.cluster import Node
from blixard.model.placement import NodeState
from blixard.model.sizes import format_bytes, format_mib


def node_table(nodes: Iterable[Node]) -> str:
    """Format nodes as a table, with each node's state and usage."""
    return table(
        ("NAME", "STATE", "VMS", "MEMORY", "VCPUS", "DISK FREE", "VERSION", "WHY"),
        (
            (
                node.name,
                state(node),
                str(node.vms),
                memory(node),
                vcpus(node),
                disk(node),
                node.version,
                node.reason,
            )
            for node in nodes
        ),
    )


def node_details(node: Node) -> str:
    """Format all details of a node."""
    return pairs(
        (
            ("name", node.name),
            ("state", state(node)),
            ("why", node.reason),
            ("silent since", moment(node.silent_since_ms) if node.silent_since_ms else ""),
            ("vms", str(node.vms)),
            ("memory taken", memory(node)),
            ("vcpus taken", vcpus(node)),
            ("disk free", disk(node)),
            ("host", f"{node.cpus} CPUs, {format_mib(node.memory_mib)}"),
            ("labels", mapping(node.labels)),
            ("networks", ", ".join(node.networks)),
            ("address", node.address),
            ("accelerator", node.accelerator),
            ("hypervisor", node.hypervisor),
            ("version", node.version),
        )
    )


def state(node: Node) -> str:
    """Format a node's state, and mark it if it is unreachable."""
    return f"{node.state.value}, silent" if node.silent_since_ms else node.state.value


def state_line(node: Node) -> str:
    """Format the result of a cordon or uncordon."""
    if node.state is NodeState.ACTIVE:
        return f"{node.name} is uncordoned and accepts VMs"
    empty = "; no guest is running on it" if node.state is NodeState.DRAINED else ""
    return f"{node.name} is cordoned: it accepts no new VMs and starts none{empty}"


def memory(node: Node) -> str:
    """Format a node's allocated memory and its limit."""
    return f"{format_mib(node.load.memory_mib)} of {format_mib(node.load.most_memory_mib)}"


def vcpus(node: Node) -> str:
    """Format a node's allocated vCPUs and its limit."""
    return f"{node.load.vcpus} of {node.load.most_vcpus}"


def disk(node: Node) -> str:
    """Format a node's free and total disk space. Return '' if the node has not reported them."""
    if not node.load.disk_mib:
        return ""
    free, size = node.load.free_disk_mib << 20, node.load.disk_mib << 20
    return f"{format_bytes(free)} of {format_bytes(size)}"
