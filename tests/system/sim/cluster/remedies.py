"""Random mishaps with pool drives, after each of which an operator follows the advice literally.

The rule: an acknowledged write that has physically survived is in use or listed, until a deletion
names it. The check searches the files for the writes, and never asks which copy is the newest.
"""

from __future__ import annotations

import asyncio
import re
import shlex
import shutil
from collections.abc import Iterable
from itertools import count
from pathlib import Path
from random import Random

from blixard.cli.base.failures import USAGE
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model.problem import Problem, ProblemKind
from blixard.model.unused_data import HAS_DRIVE_OF, UnusedData
from blixard.reconcile.pools.paths import DiskPaths
from blixard.state.pools.disks import problem_on
from tests.support.remedies import advised_commands, find, preset_confirmations
from tests.support.simulation.cluster import SimulatedCluster
from tests.system.sim.cluster.checks.data import disks_of

NODES = ("node1", "node2")
MISHAPS = ("roll_back", "unmount", "unmount", "return_drive", "return_drive", "swap", "restore")
LAYOUTS = {"both": (True, True), "root": (True, False), "volume": (False, True)}
"""By VM: whether the root disk, and whether the volume, is in the pool of the VM's node."""
_WRITE = re.compile(rb"<<write (\d+)>>")
_WRITE_BYTES = 64
_SETTLE_SECONDS = 25
"""Longer than the intervals of the replications and of the pools' checks."""
_ROUNDS_MAX = 4


class LostWriteError(AssertionError):
    """The rule is broken."""


class Operator:
    """Each node has a pool of its own, whose path stands for a mount point."""

    def __init__(self, cluster: SimulatedCluster, seed: int) -> None:
        self._cluster, self._random, self._numbers = cluster, Random(seed), count(1)
        self._mounts = {node: cluster.root / f"mount-{node}" for node in NODES}
        self._shelf = cluster.root / "shelf"
        """Has the drives that are not mounted, and a snapshot of each mounted drive."""
        self._spare_drives: list[Path] = []
        self._are_swapped = False
        self._surviving: set[int] = set()
        self._backed_up: set[int] = set()

    async def set_up(self) -> None:
        cluster = self._cluster
        await cluster.add_hosts(*NODES[1:])
        self._shelf.mkdir()
        for node, mount in self._mounts.items():
            mount.mkdir()
            await self._run(f"pool create {node} --path {mount} --plain-directory --node {node}")
        await cluster.until(lambda: all(pool.verified for pool in cluster.state.pools.values()))
        for name, in_pool in LAYOUTS.items():
            node = self._random.choice(NODES)
            root, volume = (f"--node {node}" + f" --pool {node}" * each for each in in_pool)
            await self._run(f"volume create {name}-data --size 1MiB {volume}")
            disks = f"--image tiny --disk 2MiB --volume {name}-data"
            copies = "--copies 1 --copy-every 20s" * (self._random.random() < 0.5)
            await self._run(f"vm create {name} --memory 64MiB {root} {disks} {copies}")
        await self._work(backup_chance=1)

    async def live_through(self, mishap: str) -> None:
        """Let the guests work, cause a mishap, and follow the advice."""
        print(f"--- {mishap}")
        for node, mount in self._mounts.items():
            shutil.rmtree(self._shelf / node, ignore_errors=True)
            shutil.copytree(mount, self._shelf / node)
        await self._work(backup_chance=0.6)
        await getattr(self, f"_{mishap}")(self._random.choice(NODES))
        await self._check()
        for _ in range(_ROUNDS_MAX):
            problems = (await self._cluster.client.problems()).problems
            followed = [await self._follow(problem) for problem in problems]
            if not any(followed):
                break
            await self._check()
        assert not self._are_swapped, "no problem says that the drives are swapped"

    async def _work(self, backup_chance: float) -> None:
        """Start the VMs that can start. Their last writes are in no backup and no replica."""
        for name in LAYOUTS:
            if not self._running_disks(name):
                await self._try(f"vm start {name} --timeout 20s")
            self._write(name)
            if self._running_disks(name) and self._random.random() < backup_chance:
                writes = _writes_in(self._running_disks(name))
                if not await self._try(f"vm backup create {name}"):
                    self._backed_up |= writes
        await asyncio.sleep(_SETTLE_SECONDS)
        for name in LAYOUTS:
            self._write(name)

    def _running_disks(self, name: str) -> list[Path]:
        vm = self._cluster.vm(name)
        domains = self._cluster[vm.node].domains
        if not domains.is_executing(vm.uuid):
            return []
        return [path for _, path in disks_of(domains.records[vm.uuid])]

    def _write(self, name: str) -> None:
        """No write overwrites another, so a disk has all the writes of its history."""
        for path in self._running_disks(name):
            number = next(self._numbers)
            content.write(path, number * _WRITE_BYTES, b"<<write %d>>" % number)
            self._surviving.add(number)
            print(f"write {number} to {path}")

    async def _roll_back(self, node: str) -> None:
        await self._mount({node: self._shelf / node}, is_destroyed=True)

    async def _unmount(self, node: str) -> None:
        """The operator will mistake the empty mount point for a new drive."""
        (empty := self._shelf / "empty").mkdir()
        await self._mount({node: empty})

    async def _return_drive(self, node: str) -> None:
        """Mount a former drive in its own host, or sometimes in the other host."""
        if not self._spare_drives:
            await self._unmount(node)
            return
        drive = self._spare_drives.pop(self._random.randrange(len(self._spare_drives)))
        owner = drive.name.partition("-")[0]
        await self._mount({owner if self._random.random() < 0.75 else node: drive})

    async def _swap(self, _node: str = "") -> None:
        self._are_swapped = not self._are_swapped
        await self._mount(dict(zip(NODES, reversed(self._mounts.values()), strict=True)))

    async def _restore(self, _node: str) -> None:
        """Restore a backup over intact disks."""
        name = self._random.choice(list(LAYOUTS))
        if not await self._try(f"vm stop {name} --timeout 20s"):
            await self._try(f"vm backup restore {name} --replace")

    async def _mount(self, drives: dict[str, Path], *, is_destroyed: bool = False) -> None:
        """Cut the power of some hosts, and boot them with other drives."""
        cluster, removed = self._cluster, {}
        for node in drives:
            cluster[node].cut_power()
            spare = self._shelf / f"{node}-{next(self._numbers)}"
            removed[self._mounts[node]] = self._mounts[node].rename(spare)
        for node, drive in drives.items():
            print(f"{node} gets the drive {drive.name}")
            removed.pop(drive, drive).rename(self._mounts[node])
        if not is_destroyed:
            self._spare_drives += removed.values()
        self._surviving = _writes_in(self._storage())
        for node in drives:
            await cluster.bring_back(node)

    async def _follow(self, problem: Problem) -> bool:
        """Run a remedy's commands as printed, and return whether it had any."""
        assert not preset_confirmations(problem.remedy), problem
        if not await self._is_current(problem):
            return False
        if self._are_swapped and "move that drive back" in problem.detail + problem.remedy:
            await self._swap()
            return True
        lines = [shlex.join(words) for words in advised_commands(problem.remedy)]
        is_kept = problem.kind == ProblemKind.OLD_DISK and self._random.random() < 0.9
        if is_kept or not (lines := [line for line in lines if not _only_reads(line)]):
            return False
        print(f"{problem.summary}: {problem.remedy}")
        for line in lines:
            words = shlex.split(line)
            named = [entry for entry in await self._unused() if entry.id in words]
            doomed = _writes_in(_paths_of(named)) if "delete" in words else set()
            if refusal := await self._try(line):
                assert not await self._is_current(problem), f"the advice is refused: {refusal}"
                break
            self._surviving -= doomed
        return True

    async def _is_current(self, problem: Problem) -> bool:
        problems = (await self._cluster.client.problems()).problems
        found = find(problems, problem.kind, problem.subject)
        return found is not None and found.remedy == problem.remedy

    async def _check(self) -> None:
        await asyncio.sleep(_SETTLE_SECONDS)
        known = [*self._used_paths(), *_paths_of(await self._unused())]
        if missing := self._surviving - self._backed_up - _writes_in(known):
            files = [str(path) for path in _files(self._storage()) if missing & _writes_in([path])]
            raise LostWriteError(f"the writes {sorted(missing)} are in no list, but in {files}")

    def _used_paths(self) -> Iterable[Path]:
        """Yield the disks and replicas that have a record, and the drives that a problem names."""
        state = self._cluster.state
        for node, mount in self._mounts.items():
            paths = DiskPaths(state, node, Layout(self._cluster[node].data_dir))
            for vm in state.vms.values():
                if vm.node == node:
                    yield paths.disks(vm)[""]
                elif (replica := vm.standby_on(node)) and replica.is_whole:
                    yield paths.layout(replica.pool or "").replicas / vm.uuid
            for volume in state.volumes.values():
                if volume.node == node:
                    yield paths.layout(volume.location.pool).volume(volume.uuid)
            if problem := problem_on(state.pools[node], node):
                # Until an unknown drive is accepted, the pool's problem stands for its content.
                assert HAS_DRIVE_OF in problem or "accept-empty" in problem, problem
                yield mount

    def _storage(self) -> list[Path]:
        return [*self._mounts.values(), *(self._cluster[node].data_dir for node in NODES)]

    async def _unused(self) -> list[UnusedData]:
        replies = [await self._cluster.client.unused_data(node=node) for node in NODES]
        return [entry for reply in replies for entry in reply.entries]

    async def _run(self, line: str) -> None:
        assert not (refusal := await self._try(line)), refusal

    async def _try(self, line: str) -> str:
        """Run a command, answer its question with yes, and return its output if it fails."""
        code, output = await self._cluster.try_run(line)
        print(f"blixard {line}\n{output}")
        assert code != USAGE, output
        return output if code else ""


def _only_reads(line: str) -> bool:
    return bool({"show", "list", "status", "recovery-points", "doctor"} & set(line.split()[:3]))


def _paths_of(entries: Iterable[UnusedData]) -> list[Path]:
    return [Path(path) for entry in entries for path in entry.paths]


def _files(paths: Iterable[Path]) -> list[Path]:
    return [file for path in paths for file in (path, *path.rglob("*")) if file.is_file()]


def _writes_in(paths: Iterable[Path]) -> set[int]:
    return {int(found) for file in _files(paths) for found in _WRITE.findall(file.read_bytes())}
