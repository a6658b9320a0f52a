"""Formats nodes."""

from __future__ import annotations

from collections.abc import Iterable

from blixard.cli.base.tables import pairs, table
from blixard.cli.views.records import format_mapping, format_time
from blixard.model.cluster import Node
from blixard.model.placement import NodeState
from blixard.model.syntax.sizes import format_bytes, format_mib


def node_table(nodes: Iterable[Node]) -> str:
    """Format nodes as a table, with each node's state and usage."""
    return table(
        ("NAME", "STATE", "VMS", "MEMORY", "VCPUS", "DISK FREE", "VERSION", "WHY"),
        (
            (
                node.name,
                format_state(node),
                str(node.vms),
                format_memory(node),
                format_vcpus(node),
                format_disk(node),
                node.version,
                _format_reasons(node),
            )
            for node in nodes
        ),
    )


def node_details(node: Node) -> str:
    """Format all details of a node."""
    return pairs(
        (
            ("name", node.name),
            ("state", format_state(node)),
            ("why", _format_reasons(node)),
            ("silent since", format_time(node.silent_since_ms) if node.silent_since_ms else ""),
            ("vms", str(node.vms)),
            ("memory taken", format_memory(node)),
            ("vcpus taken", format_vcpus(node)),
            ("disk free", format_disk(node)),
            ("host", f"{node.cpus} CPUs, {format_mib(node.memory_mib)}"),
            ("labels", format_mapping(node.labels)),
            ("networks", ", ".join(node.networks)),
            ("address", node.address),
            ("accelerator", node.accelerator),
            ("hypervisor", node.hypervisor),
            ("version", node.version),
        )
    )


def format_state(node: Node) -> str:
    """Format a node's state. Add "silent" (unreachable), "unhealthy" or "unstable"."""
    if node.silent_since_ms:
        return f"{node.state.value}, silent"
    if node.faults:
        return f"{node.state.value}, unhealthy"
    return f"{node.state.value}, unstable" if node.unstable else node.state.value


def _format_reasons(node: Node) -> str:
    return "; ".join(filter(None, (node.reason, *node.faults)))


def state_line(node: Node) -> str:
    """Format the result of a cordon or uncordon."""
    if node.state is NodeState.ACTIVE:
        return f"{node.name} is uncordoned and accepts VMs"
    empty = "; no guest is running on it" if node.state is NodeState.DRAINED else ""
    return f"{node.name} is cordoned: it accepts no new VMs and starts none{empty}"


def format_memory(node: Node) -> str:
    """Format a node's allocated memory and its limit."""
    return f"{format_mib(node.load.memory_mib)} of {format_mib(node.load.most_memory_mib)}"


def format_vcpus(node: Node) -> str:
    """Format a node's allocated vCPUs and its limit."""
    return f"{node.load.vcpus} of {node.load.most_vcpus}"


def format_disk(node: Node) -> str:
    """Format a node's free and total disk space. Return '' if the node has not reported them."""
    if not node.load.disk_mib:
        return ""
    free, size = node.load.free_disk_mib << 20, node.load.disk_mib << 20
    return f"{format_bytes(free)} of {format_bytes(size)}"
