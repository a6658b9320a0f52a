"""The bytes that a rolling reboot of three hosts sends, compared with version 0.10.0.

Each host has two replicated guests with 128 MiB of touched memory and 1 GiB of written disk. A
round takes the steps of the role ``rolling_migration`` for each host: drain, reboot, and return of
the VMs. Every guest overwrites 16 MiB before each drain. A round ends when all replicas are
complete, and counts all bytes that the hosts have sent, including replication.
"""

from __future__ import annotations

import os
import statistics
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.migration import disk_writes
from bench.migration.guest import boot_sector
from bench.migration.hosts import MB, sent_bytes
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.model.cluster import MemberState
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState
from blixard.model.requests import PlanReply, Returning
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.programs.released_versions import extract_version
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment
from tests.system.lab.moves.host import Host
from tests.system.lab.moves.old_version import OLD_COMMIT, install_old_version

RATIO_MAX = 0.3
GUESTS_PER_HOST = 2
MEMORY_MIB = 128
WRITTEN_MIB, CHANGED_MIB = 1024, 16
WAIT_SECONDS = 1800.0
OURS, RELEASED = "ours", "0.10.0"


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    rounds = 1 if quick else 5
    sent: dict[str, list[int]] = {}
    try:
        with TemporaryDirectory() as directory:
            package = extract_version(OLD_COMMIT, Path(directory, "old")) / "blixard"
            sides: dict[str, Callable[[Host], None]] = {
                OURS: lambda _host: None,
                RELEASED: partial(install_old_version, package=package),
            }
            for side, prepare in sides.items():
                progress(f"{side}: creating three hosts")
                with lab_environment(f"bench-{os.getpid()}", prepare=prepare) as env:
                    cluster = _Cluster(env, Path(directory))
                    for number in range(1, rounds + 1):
                        sent.setdefault(side, []).append(cluster.reboot_all())
                        progress(f"{side}, round {number}: {sent[side][-1] / MB:.0f} MB")
    except (AssertionError, OSError, BlixardError) as error:  # lab failures are AssertionErrors
        raise CannotMeasure(str(error)) from error
    results: dict[str, object] = {}
    for side, values in sent.items():
        results[f"{side}_sent_mb_median"] = statistics.median(values) / MB
        results[f"{side}_sent_mb_range"] = [min(values) / MB, max(values) / MB]
    relative = statistics.median(sent[OURS]) / statistics.median(sent[RELEASED])
    target = Target(what="bytes relative to 0.10.0", value=relative, op="<=", target=RATIO_MAX)
    return Report(name="rolling", runs=rounds, versions={}, results=results, targets=(target,))


class _Cluster:
    """Creates the guests, and waits until each has a complete replica."""

    def __init__(self, env: LabEnvironment, directory: Path) -> None:
        self._env, self._client = env, env.cluster_client
        self._values = count()
        self._homes = {
            f"{node}-guest{number}": node for node in env.hosts for number in range(GUESTS_PER_HOST)
        }
        image = directory / "rolling.img"
        image.write_bytes(boot_sector())
        self._client.upload_image(image, "rolling", "1")
        disk_mib = disk_writes.FIRST_MIB + WRITTEN_MIB
        for name, node in self._homes.items():
            spec = VmSpec(name=name, image="rolling", memory_mib=MEMORY_MIB, disk_mib=disk_mib)
            self._client.create_vm(spec, power=Power.RUNNING, on_node=node)
        for name in self._homes:
            self._client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=WAIT_SECONDS)
        self._write(WRITTEN_MIB)
        for name in self._homes:
            spec = VmSpec(name=name, protect=Protect(copies=1))
            self._client.update_vm(spec, update_mask=["protect"])
        self._wait_for_replicas()

    def reboot_all(self) -> int:
        """Run one round, and return the bytes that the hosts have sent."""
        hosts = self._env.hosts.values()
        total = -sum(map(sent_bytes, hosts))
        for host in hosts:
            self._write(CHANGED_MIB)
            self._finish(self._client.drain_node(host.name))
            total += sent_bytes(host)  # The reboot resets the counter.
            self._reboot(host)
            self._finish(self._client.return_vms(host.name, which=Returning.ALL, uncordon=True))
            self._wait_for_replicas()
        nodes = {name: self._client.vm(name).node for name in self._homes}
        assert nodes == self._homes, f"not all VMs have returned: {nodes}"
        return total + sum(map(sent_bytes, hosts))

    def _write(self, mib: int) -> None:
        for name, node in self._homes.items():
            disk_writes.write(self._env.hosts[node], name, mib, next(self._values))

    def _finish(self, reply: PlanReply) -> None:
        assert reply.operation is not None, "there are VMs to migrate"
        ended = self._client.wait_operation(reply.operation.id, timeout_seconds=WAIT_SECONDS)
        assert ended.state is OperationState.COMPLETED, ended.message

    def _reboot(self, host: Host) -> None:
        def is_back() -> bool:
            with suppress(BlixardError):
                members = self._env.client(host.name).members().members
                return all(member.state is MemberState.READY for member in members)
            return False

        old_init = host.init
        host.run("systemctl", "reboot", check=False)
        wait_until(lambda: host.init not in {0, old_init}, f"{host.name} has booted", WAIT_SECONDS)
        wait_until(is_back, f"{host.name} is ready", WAIT_SECONDS)

    def _wait_for_replicas(self) -> None:
        def is_replicated(name: str) -> bool:
            status = self._client.vm(name).status.protection
            return status is not None and [bool(c.taken_at_ms) for c in status.copies] == [True]

        for name in self._homes:
            wait_until(partial(is_replicated, name), f"{name} has a complete replica", WAIT_SECONDS)
