"""Ansible: 200 VMs on three nodes, in bulk and in a loop, compared with community.libvirt.virt.

- bulk: one blixard_vms task. loop: blixard_vm for each VM. Both use three daemons with the fake
  backend.
- libvirt: a loop that defines the same number of domains on qemu:///system.

No VM is started. Each play runs twice: once to create, and once with no changes. The targets
compare the CPU time of ansible-playbook and its children, minus that of an empty play. The daemons'
time is reported separately and libvirtd's is not counted, because a fake hypervisor cannot be
compared with a real hypervisor.
"""

from __future__ import annotations

import asyncio
import secrets
import statistics
from collections import defaultdict
from contextlib import closing
from functools import partial
from importlib.metadata import version
from pathlib import Path

from bench.ansible import community_libvirt
from bench.ansible.playbook import play
from bench.common.plain_libvirt import URI, PlainLibvirt
from bench.common.processes import usage
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import ROOT, DaemonFailed, scratch_directory

RATIO_MAX = {"bulk": 1 / 20, "loop": 1 / 10}
PASSES = ("first", "unchanged")
MEMORY_MIB = 128
VMS = "blixard.core.blixard_vms"
LABELS = {"set": "bench"}
SPEC = {"image": "disk:1", "vcpus": 1, "memory": MEMORY_MIB, "state": "stopped", "labels": LABELS}


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    runs, count = (1, 20) if quick else (3, 200)
    collections, peer_version = community_libvirt.fetch()
    try:
        with scratch_directory() as root:
            race = _Comparison(root, collections, count, progress)
            asyncio.run(race.run(runs))
    except (BlixardError, DaemonFailed, TimeoutError) as error:
        raise CannotMeasure(str(error) or "the cluster did not form in time") from error
    middle = {key: statistics.median(values) for key, values in race.ms_per_vm.items()}
    return Report(
        name="ansible_200",
        runs=runs,
        versions={
            "ansible_core": version("ansible-core"),
            "community_libvirt": peer_version,
            **race.versions,
        },
        results={
            "vms": count,
            **{f"{key}_cpu_ms_an_item": value for key, value in middle.items()},
            "cpu_ms_an_item_all": race.ms_per_vm,
        },
        targets=tuple(
            Target(
                what=f"Ansible CPU time per VM, {side}, {which} run, relative to the baseline",
                value=middle[f"{side}_{which}"] / middle[f"libvirt_{which}"],
                op="<=",
                target=most,
            )
            for side, most in RATIO_MAX.items()
            for which in PASSES
        ),
    )


class _Comparison:
    """Runs the three variants in turn, each starting with no VMs."""

    def __init__(self, root: Path, collections: Path, count: int, progress: Progress) -> None:
        self.ms_per_vm: dict[str, list[float]] = defaultdict(list)
        self.versions: dict[str, str] = {}
        self._root = root
        self._progress = progress
        self._cluster = Cluster(root, size=3)
        self._prefix = f"bench-{secrets.token_hex(3)}-"
        self._names = [f"{self._prefix}{number}" for number in range(count)]
        self._disk = root / "disk.raw"
        self._play = partial(play, root, ANSIBLE_COLLECTIONS_PATH=f"{ROOT}:{collections}")

    async def run(self, runs: int) -> None:
        """Measure in a thread, because this event loop relays the traffic between the daemons."""
        async with self._cluster:
            self._play = partial(self._play, BLIXARD_ENDPOINT=self._cluster.endpoint("n1"))
            await asyncio.to_thread(self._share_image)
            for number in range(runs):
                await asyncio.to_thread(self._round, number)

    def _share_image(self) -> None:
        self._disk.write_bytes(bytes(2**20))
        image = {"name": "disk", "path": str(self._disk), "pinned": ["all"]}
        self._play({"blixard.core.blixard_image": image})

    def _round(self, number: int) -> None:
        empty = statistics.median(self._play(None) for _ in range(3))
        blixard_tasks: dict[str, dict[str, object]] = {
            "bulk": {VMS: {"defaults": SPEC, "vms": [{"name": name} for name in self._names]}},
            "loop": {
                "blixard.core.blixard_vm": {"name": "{{ item }}", **SPEC},
                "loop": self._names,
            },
        }
        for side, task in blixard_tasks.items():
            self._run_both_passes(side, task, empty)
            with Client(self._cluster.endpoint("n1")) as client:
                self._check(side, {vm.spec.name for vm in client.list_vms()})
            self._play({VMS: {"selector": LABELS, "purge": True, "delete_disks": True, "vms": []}})
        directory = self._root / f"peer{number}"
        peer = PlainLibvirt(directory, self._disk, self._prefix, memory_mib=MEMORY_MIB)
        with closing(peer):
            self.versions = peer.versions
            define = {"command": "define", "uri": URI, "xml": "{{ item }}"}
            domains = [peer.xml(name) for name in self._names]
            self._run_both_passes(
                "libvirt", {"community.libvirt.virt": define, "loop": domains}, empty
            )
            self._check("libvirt", peer.names())

    def _run_both_passes(self, side: str, task: dict[str, object], empty: float) -> None:
        scale = 1000 / len(self._names)
        for which in PASSES:
            before = self._daemon_seconds()
            seconds = self._play(task)
            self.ms_per_vm[f"{side}_{which}"].append((seconds - empty) * scale)
            if side in RATIO_MAX:
                spent = self._daemon_seconds() - before
                self.ms_per_vm[f"{side}_{which}_daemons"].append(spent * scale)
            self._progress(f"{side}, {which}: {seconds:.2f} s, an empty play {empty:.2f} s")

    def _daemon_seconds(self) -> float:
        return sum(usage(pid).cpu_seconds for pid in self._cluster.pids().values())

    def _check(self, side: str, created: set[str]) -> None:
        if created != set(self._names):
            raise CannotMeasure(f"{side} created {len(created)} VMs, not {len(self._names)}")
