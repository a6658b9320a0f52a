"""``blixard pool import``: adopts the VMs that another cluster has left under a pool's path."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.cluster.unused import DryRun, Node, OldClusterIsOff, WithoutNics, list_entries
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import AdoptUnusedDataReply
from blixard.model.syntax.sizes import format_bytes, format_mib
from blixard.model.unused_data import UnusedData, UnusedKind


class ImportResult(Value, frozen=True):
    """The result for one VM or detached volume. `reply` is None if there is an `error`."""

    entry: UnusedData
    reply: AdoptUnusedDataReply | None = None
    error: str = ""


@command(
    "pool import",
    prompt="Take over the VMs in pool {name}. A guest that still runs would destroy its disks",
    prompt_if="old_cluster_is_off",
)
async def import_(
    session: Session,
    name: Annotated[str, typer.Argument(metavar="POOL", help="Name of a directory pool.")],
    node: Node = "",
    without_nics: WithoutNics = False,
    old_cluster_is_off: OldClusterIsOff = False,
    dry_run: DryRun = False,
) -> None:
    """Import the VMs that another cluster has left in a pool.

    The VMs are stopped, and keep their settings, volumes, snapshots and firmware state. No data is
    copied. Without --old-cluster-is-off, the command only prints its plan.

    Examples:
        blixard pool import fast --dry-run
        blixard pool import fast --old-cluster-is-off
    """
    is_plan = dry_run or not old_cluster_is_off
    entries = [each for each in await list_entries(session, node, name) if each.is_importable]
    copies, results = Counter(entry.uuid for entry in entries), []
    for entry in sorted(entries, key=lambda entry: entry.name):
        if copies[entry.uuid] > 1:
            problem = f"has several copies: choose with 'blixard unused adopt {entry.id}'"
            results.append(ImportResult(entry, error=problem))
            continue
        try:
            reply = await session.client.adopt_unused_data(
                entry.id,
                node=entry.node,
                without_nics=without_nics,
                old_cluster_is_off=True,
                dry_run=is_plan,
            )
        except BlixardError as error:
            results.append(ImportResult(entry, error=error.message))
        else:
            results.append(ImportResult(entry, reply))
    session.show(results, lambda: _text(name, results, is_plan=is_plan))
    if failed := [result.entry.name for result in results if result.error]:
        raise BlixardError(Code.FAILED_PRECONDITION, f"cannot import {', '.join(failed)}")
    if results and is_plan and not dry_run:
        message = "nothing was imported: power the old cluster off, and add --old-cluster-is-off"
        raise BlixardError(Code.FAILED_PRECONDITION, message)


async def report_existing_disks(session: Session, pool: str, nodes: list[str]) -> None:
    """Tell the creator of a pool about the disks that were already under its path."""
    found: dict[str, UnusedData] = {}

    async def ask(node: str) -> None:
        with suppress(BlixardError):  # The pool exists, even if a node is unreachable.
            entries = (await session.client.unused_data(node=node, pool=pool)).entries
            found.update({e.id: e for e in entries if e.kind is UnusedKind.OTHER_CLUSTER})

    await asyncio.gather(*map(ask, nodes))
    if found:
        size = format_bytes(sum(entry.size_bytes for entry in found.values()))
        session.print_warning(
            f"warning: the path already has disks of another pool ({len(found)}, {size}): see "
            f"'blixard pool import {pool} --dry-run' and 'blixard unused list --pool {pool}'"
        )


def _text(pool: str, results: list[ImportResult], *, is_plan: bool) -> str:
    if not results:
        return f"pool {pool} has nothing to import: see 'blixard unused list --pool {pool}'\n"
    done = "would be imported" if is_plan else "imported"
    rows = [
        (each.entry.name, each.entry.node, *_cells(each), each.error or done) for each in results
    ]
    return table(("NAME", "NODE", "TENANT", "CONTENT", "RESULT"), rows)


def _cells(result: ImportResult) -> tuple[str, str]:
    if result.reply and (vm := result.reply.vm):
        parts = (
            f"VM {vm.spec.name}: {format_mib(vm.spec.memory_mib)} of memory",
            *(f"volume {disk.volume}" for disk in vm.spec.disks),
            *(f"snapshot {snapshot.name}" for snapshot in vm.snapshots),
            *(f"network {nic.network}" for nic in vm.spec.nics),
        )
        return vm.tenant, ", ".join(parts)
    if result.reply and (volume := result.reply.volume):
        return volume.tenant, f"volume {volume.name}: {format_mib(volume.size_mib)}"
    return "", ""
