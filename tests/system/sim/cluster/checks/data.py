"""Checks that a disk has every write, whenever a guest or a backup uses the disk."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from blixard.hypervisor.contract.backend import ACTIVE_STATES, Domain, DomainState
from blixard.hypervisor.fake.content import DiskContent
from blixard.hypervisor.fake.domains import NO_SPACE_REASON
from blixard.hypervisor.fake.store import DomainRecord
from blixard.hypervisor.host import live_disks
from blixard.hypervisor.host.layout import Layout, is_shared
from blixard.model.replicated.commands import Command, ReportVm
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.reconcile.pools.paths import DiskPaths
from blixard.state.cluster import ClusterState
from tests.support.simulation.host import SimulatedHost
from tests.support.simulation.hypervisor import Hypervisor
from tests.support.simulation.loop import OUTSIDE, current_process
from tests.system.sim.cluster.checks.base import Check
from tests.system.sim.cluster.checks.losses import AcceptedLosses, Backup, disk_keys
from tests.system.sim.cluster.checks.versions import BLANK, USED_BYTES, Versions, stamp_of

if TYPE_CHECKING:
    from tests.system.sim.cluster.world import World


class DataCheck(Check):
    """Plays the guests, which read their disks before each write."""

    def __init__(self, world: World, patch: pytest.MonkeyPatch) -> None:
        super().__init__(world)
        self.versions = Versions(world.loop.time)
        self.losses = AcceptedLosses(self.versions, world.loop.time)
        self._backed_up: dict[tuple[str, str], list[int]] = {}
        self._volume_names: dict[tuple[str, str], list[str]] = {}
        self._verified: dict[Path, tuple[tuple[int, int, int], int]] = {}
        self._failed_clones: set[str] = set()
        world.storage.on_store_rename = self._on_store_rename
        self._observe_checkpoints(patch)
        self._share_base_image(patch)

    def on_command(self, command: Command, before: ClusterState, after: ClusterState) -> None:
        self.losses.on_command(command, before, after)
        if isinstance(command.body, ReportVm):
            self._excuse_failed_clone(after, after.vms[command.body.uuid])

    def _excuse_failed_clone(self, state: ClusterState, vm: VmRecord) -> None:
        """A clone that a fault has failed no longer holds its source, so a retry can fail too."""
        if vm.clone_of and vm.report.state is VmState.FAILED and vm.uuid not in self._failed_clones:
            self._failed_clones.add(vm.uuid)
            source = state.vms.get(vm.clone_of)
            self.notice_repairs()
            is_lost = source is None or source.uuid in self.losses.destroyed
            if self.world.storage.full or is_lost or source.node != vm.node:
                self.losses.destroyed.update(disk_keys(state, vm).values())

    def notice_repairs(self) -> None:
        """Stop excusing each destroyed disk that a restore or a failover has brought back."""
        state, destroyed = self.world.state, self.losses.destroyed
        for vm in state.vms.values():
            if vm.live_copy or vm.restoring or vm.recovering or vm.clone_of or vm.deleting:
                continue
            if destroyed.isdisjoint((keys := disk_keys(state, vm)).values()):
                continue
            paths = DiskPaths(state, vm.node, Layout(self.world[vm.node].data_dir)).disks(vm)
            destroyed.difference_update(keys[name] for name in paths if paths[name].exists())

    def on_guest_running(self, host: SimulatedHost, record: DomainRecord) -> None:
        if not self._is_discarded(record.domain.uuid):
            self.verify_domain(record)
        OUTSIDE.call_later(self.world.random.random() ** 3, self.write, host, record.domain.uuid)

    def write(self, host: SimulatedHost, uuid: str) -> None:
        """Let a guest write to each of its disks, if the guest is running."""
        if not host.domains.is_executing(uuid) or self._is_discarded(uuid):
            return
        record, storage = host.domains.records[uuid], self.world.storage
        for key, path in disks_of(record):
            if (host.name, device := storage.device_of(path)) in storage.hung:
                return
            if device in storage.full:
                host.domains.set_state(uuid, DomainState.PAUSED, NO_SPACE_REASON)
                return
            if (version := self.verify(record.domain.name, key, path)) is not None:
                version = self.versions.write(path, version, self.world.random)
                self._verified[path] = _fingerprint(path), version
                self.losses.on_write(uuid, key, version)
                for check in self.world.checks:
                    check.on_disk_write(key, version)
                self.world.trace(record.domain.name, "wrote version", version, "to", path)

    def verify_domain(self, record: DomainRecord) -> list[Any]:
        """Check a domain's disks, and return their versions."""
        return [self.verify(record.domain.name, *disk) for disk in disks_of(record)]

    def verify(
        self, name: str, key: str, path: Path, also_allowed: Iterable[int] = ()
    ) -> int | None:
        """Check a disk, and return its version if that version is allowed."""
        allowed = self.versions.allowed(key).union(also_allowed)
        try:
            version = self._read(path, key)
        except FileNotFoundError:
            self.world.fail("a disk is missing", f"{name} lacks {path}")
            return None
        if version is None:
            self.world.fail("a disk is corrupt", f"{name} has never written the bytes of {path}")
        elif version not in allowed:
            detail = f"{name} has version {version} instead of {sorted(allowed)} in {path}"
            self.world.fail("a write is lost", detail)
        else:
            for check in self.world.checks:
                check.on_disk_read(key, version)
        return version if version in allowed else None

    def _is_discarded(self, uuid: str) -> bool:
        """The guest of a cancelled live restore runs until its node has learned of the request."""
        vm = self.world.state.vms.get(uuid)
        return bool(vm and vm.restoring and not vm.restoring.backup)

    def _read(self, path: Path, key: str) -> int | None:
        fingerprint, version = self._verified.get(path, (None, None))
        if fingerprint == _fingerprint(path):
            return version
        data = DiskContent(path).read(0, USED_BYTES)
        if live_disks.disk_of(str(path)) == str(path):
            return self.versions.identify(data)
        # A live copy's overlay has only the new writes. All bytes are compared after the merge.
        return stamp_of(data) or self.losses.restored_versions[key]

    def _observe_checkpoints(self, patch: pytest.MonkeyPatch) -> None:
        save = Hypervisor._save_silently

        async def save_and_observe(backend: Hypervisor, record: DomainRecord) -> None:
            await save(backend, record)
            for name in record.checkpoints:
                if name not in self.losses.checkpoint_times:
                    self.losses.checkpoint_times[name] = self.world.loop.now
                    if "backup-" in name:
                        source = current_process().host, record.domain.uuid
                        self._backed_up[source] = self._verify_backup(record)
                        self._volume_names[source] = [disk.name for disk in _current(record).disks]

        patch.setattr(Hypervisor, "_save_silently", save_and_observe)

    def _verify_backup(self, record: DomainRecord) -> list[Any]:
        """A node may read the disks that a VM has just left, or that a restore is replacing."""
        state, source = self.world.state, (current_process().host, record.domain.uuid)
        for old in state.old_disks.values():
            if old.awaited and (old.node, old.vm) == source:
                left = self.losses.versions_in(old.id)
                return [self.verify(old.name, *disk, left) for disk in disks_of(record)]
        if (vm := state.vms.get(record.domain.uuid)) and vm.restoring:
            replaced = self.versions.with_previous(vm.uuid)
            return [self.verify(vm.name, *disk, replaced) for disk in disks_of(record)]
        return self.verify_domain(record)

    def _share_base_image(self, patch: pytest.MonkeyPatch) -> None:
        """Real hosts have an image at one path, so a shared disk outlives its first host."""
        load, image = DiskContent.__init__, str(self.world.root / "tiny.img")

        def load_with_image(content: DiskContent, path: Path | str) -> None:
            load(content, path)
            if content._base and is_shared(path):
                content._base = image

        patch.setattr(DiskContent, "__init__", load_with_image)

    def _on_store_rename(self, target: Path) -> None:
        if target.parent.name == "backups":
            name, uuid, backup_id = target.name.split(".")
            source = current_process().host, uuid
            root, *volumes = self._backed_up[source]
            # A node can lag behind a change of the option, so its manifest tells which it has seen.
            saved = json.loads(target.read_bytes().splitlines()[1])["backup"]["volumes"]
            left_out = self.losses.left_out_of_backups.difference(saved)
            names = self._volume_names[source]
            pairs = zip(names, volumes, strict=True)
            versions = [root, *(BLANK if volume in left_out else found for volume, found in pairs)]
            self.losses.backups[backup_id] = Backup(backup_id, name, uuid, target, versions, names)
            self.world.store_damage.add_backup(backup_id, target)


def disks_of(record: DomainRecord) -> Iterator[tuple[str, Path]]:
    """Yield the key of each disk of a domain, and the file to which the guest writes."""
    domain = _current(record)
    yield domain.uuid, live_disks.guest_path(domain.overlay.path)
    for disk in domain.disks:
        yield Path(disk.path).stem, live_disks.guest_path(disk.path)


def _current(record: DomainRecord) -> Domain:
    return (record.state in ACTIVE_STATES and record.booted) or record.domain


def _fingerprint(path: Path) -> tuple[int, int, int]:
    status = path.stat()
    return status.st_ino, status.st_size, status.st_mtime_ns
