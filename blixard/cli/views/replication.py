"""Defines the options for a VM's replication, and formats its replication status."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated

import typer

from blixard.cli.base.values import seconds
from blixard.model.standby import COPIES_MAX, Protect, Standby
from blixard.model.syntax.durations import roughly
from blixard.model.syntax.sizes import format_bytes
from blixard.model.vm import Vm, VmSpec

ReplicaCount = Annotated[
    int | None,
    typer.Option(
        "--copies",
        metavar="N",
        help="Number of other nodes that keep a replica of the VM's disks for failover: 0 "
        f"to {COPIES_MAX}. 0 deletes the replicas. Default in vm create: 0.",
    ),
]
ReplicationInterval = Annotated[
    int | None,
    typer.Option(
        "--copy-every",
        parser=seconds,
        metavar="TIME",
        help="Replication interval. A failover loses the writes since the last replication. "
        "Implies --copies 1 for a VM without replicas. Default in vm create: 1m.",
    ),
]


def replication_settings(
    replicas: int | None, interval: int | None, current: Protect | None = None
) -> Protect | None:
    """Return the replication settings from the options, or None if no option is given.

    Settings that are not given are taken from `current`.
    """
    if replicas is None and interval is None:
        return None
    current = current or Protect()
    return Protect(
        copies=(current.copies or 1) if replicas is None else replicas,
        every_seconds=current.every_seconds if interval is None else interval,
    )


def format_summary(vm: Vm) -> str:
    """Format a table cell with the replication lag and the nodes that have a complete replica."""
    if (status := vm.status.protection) is None:
        return ""
    damaged = ",".join(replica.node for replica in status.copies if replica.damaged)
    if not status.taken_at_ms:
        return f"damaged on {damaged}" if damaged else "none yet"
    nodes = ",".join(replica.node for replica in status.copies if replica.taken_at_ms)
    usable = f"{_format_age(status.age_seconds)} on {nodes}" + (" (late)" if status.late else "")
    return f"{usable}, damaged on {damaged}" if damaged else usable


def details(vm: Vm) -> Iterator[tuple[str, str]]:
    """Yield the replication settings, the state of each replica, and any problem."""
    settings, status = vm.spec.protect, vm.status.protection
    if settings.copies:
        count = "1 replica" if settings.copies == 1 else f"{settings.copies} replicas"
        yield "protect", f"{count}, every {_format_age(settings.every_seconds)}"
    replicas, backups, defaults = vm.spec.quiesce_replicas, vm.spec.quiesce_backups, VmSpec()
    if settings.copies or (replicas, backups) != (
        defaults.quiesce_replicas,
        defaults.quiesce_backups,
    ):
        yield "quiesce", f"replicas: {replicas}, backups: {backups}"
    if status is not None:
        yield "copies", "; ".join(map(_format_replica, status.copies))
        yield "copies note", status.message
        if status.verification is not None:
            yield "verification", status.verification.message


def _format_replica(replica: Standby) -> str:
    if replica.damaged:
        return f"{replica.node}: damaged"
    if not replica.taken_at_ms:
        return f"{replica.node}: not complete yet"
    age = (
        f"{_format_age(replica.age_seconds)} old"
        if replica.age_seconds or replica.late
        else "up to date"
    )
    return (
        f"{replica.node}: {age}{' (late)' if replica.late else ''}, "
        f"{format_bytes(replica.size_bytes)}"
    )


def _format_age(age_seconds: int) -> str:
    return roughly(age_seconds) if age_seconds >= 2 else f"{age_seconds} s"
