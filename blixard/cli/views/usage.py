"""Formats the usage of hosts and VMs."""

from __future__ import annotations

from blixard.cli.base.tables import table
from blixard.model.requests import ListUsageReply, Usage
from blixard.model.syntax.sizes import format_bytes

_HEADERS = ("CPU", "MEMORY", "READ/S", "WRITE/S", "RECEIVE/S", "SEND/S")
_NO_VMS = " no running VM has been sampled; nodes sample every 10 s\n"


def format_usage(reply: ListUsageReply) -> str:
    """Format a table of hosts and a table of VMs. An empty table of hosts is omitted."""
    host_rows = [
        (host.node, *_cells(host), _share(host.storage_used_bytes, host.storage_total_bytes))
        for host in reply.hosts
    ]
    vm_rows = [
        (vm.name, vm.usage.node, *_cells(vm.usage), f"{vm.usage.cpu_wait_percent:.0f}%")
        for vm in reply.vms
    ]
    hosts = table(("NODE", *_HEADERS, "STORAGE"), host_rows) + "\n" if host_rows else ""
    vms = table(("VM", "NODE", *_HEADERS, "CPU WAIT"), vm_rows) if vm_rows else _NO_VMS
    omitted = reply.total_vms - len(reply.vms)
    return hosts + vms + (f" and {omitted} more; --limit 0 shows all\n" if omitted else "")


def _cells(usage: Usage) -> tuple[str, ...]:
    return (
        f"{usage.cpu_percent:.0f}% of {usage.cpus}",
        _share(usage.memory_used_bytes, usage.memory_total_bytes),
        format_bytes(usage.disk_read_bytes_per_second),
        format_bytes(usage.disk_write_bytes_per_second),
        format_bytes(usage.network_receive_bytes_per_second),
        format_bytes(usage.network_transmit_bytes_per_second),
    )


def _share(used_bytes: int, total_bytes: int) -> str:
    return f"{format_bytes(used_bytes)} of {format_bytes(total_bytes)}" if total_bytes else ""
