"""The case ``aged`` of ``backup``: synthetic stores of 5 and 50 VMs with 365 backups each.

Each VM has a disk of 256 MiB, of which 8 blocks change each night. The figures are CPU seconds of a
node in this process and of its IO process. Each backup has its own pack.

- First page: ListVmBackups for 1,000 backups, with an empty cache and with a full cache.
- Retention: what a schedule does in one night besides the backups. It deletes each VM's oldest
  backup, and prunes the store. The first night also builds the node's index and cache.
"""

from __future__ import annotations

import asyncio
import statistics
from collections.abc import Awaitable, Callable
from pathlib import Path

import structlog
from msgspec.structs import replace

from bench.common.processes import total_cpu_seconds
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.calls.vm_backups import PAGE_SIZE
from blixard.model import requests as r
from blixard.model.schedule import BackupScheduleSpec, Retention, RunRecord
from blixard.model.vm import WaitCondition
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.backup.scheduled_runs import ScheduledBackups
from blixard.scheduler.backup.ownership import scheduled_backup_id
from blixard.services.backup.schedule_authorization import SchedulePolicies
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.programs.daemon import scratch_directory
from tests.support.storage.synthetic_store import SyntheticDisk

VM_COUNTS = (5, 50)
RUNS = 1
RATIOS_MAX = {"first_page_uncached": 2.0, "first_page": 2.0, "retention": 12.0}
_LISTS_PER_DISK = 16
_PAGE_REPEATS = 5
_DAY_MS = 86_400_000


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the case."""
    # The node would log to standard output, which is reserved for the report.
    structlog.configure(logger_factory=structlog.ReturnLoggerFactory())
    figures = {}
    for vm_count in VM_COUNTS:
        with scratch_directory() as root:
            figures[vm_count] = asyncio.run(_measure(root, vm_count, quick=quick))
        progress(f"{vm_count} VMs: {figures[vm_count]}")
    few, many = figures.values()
    results = {
        f"{what}_{vm_count}_vms_cpu_seconds": seconds
        for vm_count, measured in figures.items()
        for what, seconds in measured.items()
    }
    targets = tuple(
        Target(
            what=f"CPU seconds, {what.replace('_', ' ')}, 50 VMs relative to 5",
            value=many[what] / few[what],
            op="<=",
            target=ratio,
        )
        for what, ratio in RATIOS_MAX.items()
    )
    return Report(name="backup", runs=RUNS, results=results, targets=targets)


async def _measure(root: Path, vm_count: int, *, quick: bool) -> dict[str, float]:
    node = InProcessNode(root)
    # The scrub would start after some minutes, and so add its CPU time only to the larger store.
    without_scrub = replace(node.settings.backup, scrub_interval_hours=0)
    node.settings = replace(node.settings, backup=without_scrub)
    await node.start()
    try:
        store = _AgedStore(node, quick=quick)
        await store.fill(vm_count)
        figures = {
            "first_page_uncached": await _cpu_seconds(store.uncached_page, _PAGE_REPEATS),
            "first_page": await _cpu_seconds(store.first_page, _PAGE_REPEATS),
        }
        nights = []
        for _ in range(1 + RUNS):
            store.add_night()
            nights.append(await _cpu_seconds(store.apply_retention))
        figures |= {"first_retention": nights[0], "retention": statistics.median(nights[1:])}
        return figures | {"all_pages": await _cpu_seconds(store.check_all_pages)}
    finally:
        await node.stop()


async def _cpu_seconds(work: Callable[[], Awaitable[object]], repeats: int = 1) -> float:
    before = total_cpu_seconds()
    for _ in range(repeats):
        await work()
    return round((total_cpu_seconds() - before) / repeats, 3)


class _AgedStore:
    """The store of a node, with the backups of a nightly schedule."""

    def __init__(self, node: InProcessNode, *, quick: bool) -> None:
        self._node, self._node_ctx = node, node.pipeline.node_ctx
        self._kept, self._page_size = (55, PAGE_SIZE // 4) if quick else (365, PAGE_SIZE)
        self._disks: dict[str, SyntheticDisk] = {}
        self._at_ms = self._node_ctx.now_ms() - (self._kept + RUNS + 2) * _DAY_MS

    async def fill(self, vm_count: int) -> None:
        node = self._node
        await node.upload(bytes(4096))
        await node.call("VmService/InitVmBackupStore", r.InitVmBackupStoreRequest())
        for name in (f"vm{number}" for number in range(vm_count)):
            await node.apply(name, image="tiny", memory_mib=64)
            await node.wait(name, WaitCondition.DEFINED)
            self._disks[name] = SyntheticDisk(node.root / "backups", _LISTS_PER_DISK, name)
        # The schedule's own next run is half a day away.
        hour = (self._node_ctx.now_ms() // 3_600_000 + 12) % 24
        keep = Retention(daily=self._kept)
        spec = BackupScheduleSpec(
            name="nightly", all_vms=True, at=(f"{hour:02}:00",), time_zone="UTC", keep=keep
        )
        await node.call("BackupScheduleService/SetBackupSchedule", r.SetBackupScheduleRequest(spec))
        for _ in range(self._kept):
            self.add_night()
            await asyncio.sleep(0)
        await self.first_page()  # starts the IO process

    def add_night(self) -> None:
        state = self._node.state
        self._at_ms += _DAY_MS
        for name, disk in self._disks.items():
            vm = self._node.vm(name)
            run = RunRecord(
                schedule="nightly",
                uuid=vm.uuid,
                number=1,
                node=vm.node,
                first_ms=0,
                began_ms=self._at_ms,
            )
            backup = VmBackup(
                id=scheduled_backup_id(state.cluster_id, state.schedules["nightly"], run),
                name=name,
                uuid=vm.uuid,
                tenant=vm.owner,
                node=vm.node,
                created_at_ms=self._at_ms,
                schedule="nightly",
                cluster_id=state.cluster_id,
            )
            disk.back_up(backup)

    async def uncached_page(self) -> None:
        for path in (self._node.root / "backup-indexes").glob("*.cache*"):
            path.unlink()
        await self.first_page()

    async def first_page(self) -> None:
        await self._page("")

    async def check_all_pages(self) -> None:
        reply = await self._page("")
        count = len(reply.backups)
        while reply.next_page_token:
            reply = await self._page(reply.next_page_token)
            count += len(reply.backups)
        if count != self._kept * len(self._disks):
            raise CannotMeasure(f"the retention has left {count} backups")

    async def apply_retention(self) -> None:
        policies = SchedulePolicies(self._node_ctx, self._node.pipeline.authorizer)
        scheduled = ScheduledBackups(self._node_ctx.backup_ports, policies)
        for name in self._disks:
            await scheduled.delete_expired("nightly", self._node.vm(name).uuid)
        await scheduled.free_space(self._node.state.schedules["nightly"])

    async def _page(self, token: str) -> r.ListVmBackupsReply:
        request = r.ListVmBackupsRequest(page_size=self._page_size, page_token=token)
        reply: r.ListVmBackupsReply = await self._node.call("VmService/ListVmBackups", request)
        return reply
