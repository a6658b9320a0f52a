"""Helpers for VM backups on an in-process node whose store is named ``nas``."""

from __future__ import annotations

import random
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

import pytest

from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.governing import BackupAmounts
from blixard.model.requests import policies as g
from blixard.model.vm import WaitCondition
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.backup.create import take_backup
from tests.support.clusters.in_process_node import CALL_KEYWORDS, InProcessNode

BLOCK = 64 << 10
KNOWN_ID = "20270131-020000-5f3a9c01"


def seeded_bytes(seed: object, length: int = BLOCK) -> bytes:
    """Return incompressible bytes that are deterministic for a seed."""
    return random.Random(str(seed)).randbytes(length)


async def expect_error(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


def store_path(node: InProcessNode) -> Path:
    return Path(node.settings.backup.stores["nas"])


def store_files(store: Path, kind: str) -> list[Path]:
    return sorted(path for path in (store / kind).rglob("*") if path.is_file())


def disk(node: InProcessNode, name: str = "web1") -> Path:
    return Layout(node.root).vm(node.vm(name).uuid).disk


def volume(node: InProcessNode, name: str) -> Path:
    return Layout(node.root).volume(node.state.volumes[name].uuid)


def disks(node: InProcessNode, name: str = "web1") -> list[object]:
    """Return the content of a VM's disks, in a form that compares equal for equal disks."""
    paths = [
        disk(node, name),
        *(volume(node, attached.volume) for attached in node.vm(name).spec.disks),
    ]
    return [(data.size_bytes, data.blocks()) for data in map(content.DiskContent, paths)]


def _pop_call_keywords(fields: dict[str, Any]) -> dict[str, Any]:
    return {key: fields.pop(key) for key in CALL_KEYWORDS if key in fields}


async def init(node: InProcessNode) -> None:
    await node.call("VmService/InitVmBackupStore", r.InitVmBackupStoreRequest())


async def limit_backups(node: InProcessNode, tenant: str = "default", **limits: int) -> None:
    request = g.SetTenantQuotaRequest(tenant=tenant, backup_limits=BackupAmounts(**limits))
    await node.call("QuotaService/SetTenantQuota", request)


async def create_known_backup(node: InProcessNode, name: str) -> None:
    """Initialize the store and back up a VM with the ID KNOWN_ID."""
    await init(node)
    await take_backup(
        node.pipeline.node_ctx.backup_ports, node.vm(name).uuid, store="", backup_id=KNOWN_ID
    )


async def back_up(node: InProcessNode, name: str = "web1", **fields: Any) -> VmBackup:
    outer = _pop_call_keywords(fields)
    items = node.stream("VmService/BackupVm", r.BackupVmRequest(name=name, **fields), **outer)
    backup: VmBackup = [item async for item in items][-1].backup
    return backup


async def list_backups(node: InProcessNode, name: str = "", **fields: Any) -> r.ListVmBackupsReply:
    outer = _pop_call_keywords(fields)
    request = r.ListVmBackupsRequest(name=name, **fields)
    reply: r.ListVmBackupsReply = await node.call("VmService/ListVmBackups", request, **outer)
    return reply


async def verify_backups(node: InProcessNode, name: str = "", **fields: Any) -> dict[str, str]:
    """Verify backups and return the problem of each, by ID."""
    outer = _pop_call_keywords(fields)
    request = r.VerifyVmBackupsRequest(name=name, **fields)
    items = node.stream("VmService/VerifyVmBackups", request, **outer)
    return {item.backup.id: item.problem async for item in items if item.backup}


async def delete(node: InProcessNode, *backups: VmBackup, **outer: Any) -> r.DeleteVmBackupsReply:
    request = r.DeleteVmBackupsRequest(backups=tuple(backup.id for backup in backups))
    reply: r.DeleteVmBackupsReply = await node.call("VmService/DeleteVmBackups", request, **outer)
    return reply


async def restore(node: InProcessNode, name: str = "web1", **fields: Any) -> r.RestoreVmProgress:
    """Restore a VM, wait until it is defined, and return the last progress item."""
    outer = _pop_call_keywords(fields)
    request = r.RestoreVmRequest(name=name, **fields)
    items = node.stream("VmService/RestoreVm", request, **outer)
    last: r.RestoreVmProgress = [item async for item in items][-1]
    if not request.dry_run:
        await node.wait(request.new_name or name, WaitCondition.DEFINED)
        await node.until(lambda: node.vm(request.new_name or name).settled)
    return last
