"""Runs the commands of `catch_up_rows`, and the steps that no single command can do."""

from __future__ import annotations

import asyncio
import dataclasses
import shlex
import shutil
from contextlib import ExitStack
from typing import Any
from uuid import uuid4

import pytest
from msgspec.structs import replace

from blixard.client.aio import AsyncClient
from blixard.hypervisor.fake import FakeBackend
from blixard.hypervisor.fake.domains import FACTS
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.replicated.ha import RenewLease
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import VmSpec
from blixard.reconcile.ha.renewal import LeasePorts, send_renewal
from blixard.services.backup.live_source import BackupSource
from blixard.state.activities.vm_activities import activities
from blixard.state.cluster import ClusterState
from blixard.state.ha.requirements import fencing_blocker
from blixard.state.pools.disks import disks_of, problem_on
from tests.support.clusters.operated import OperatedCluster
from tests.support.clusters.stray_data import make_newer, only_entry
from tests.support.remedies import advised_commands
from tests.support.storage.orphans import ORPHAN_UUID, add_orphaned_volume


def is_idle(state: ClusterState) -> bool:
    vms = state.vms.values()
    disks = (disk for vm in vms for disk in disks_of(state, vm))
    return not (
        any(activities(state, vm) or not vm.settled or vm.detaching for vm in vms)
        or any(
            d.location.obsolete is not None or d.location.pool != d.requested_pool for d in disks
        )
        or any(old.awaited or old.deleting for old in state.old_disks.values())
        or any(operation.leftovers for operation in state.operations.values())
        or not all(volume.settled for volume in state.volumes.values())
    )


class Operator:
    """`cleanup` ends the servers that steps have started."""

    def __init__(self, cluster: OperatedCluster, patch: pytest.MonkeyPatch) -> None:
        self.cluster, self.client, self._patch = cluster, cluster.client, patch
        self.cleanup = ExitStack()

    async def run(self, name: str, commands: str) -> None:
        lines = commands.replace("@", name).replace("~", str(self.cluster.root)).split(";")
        for line in filter(None, map(str.strip, lines)):
            if line.startswith("!"):
                method, *arguments = line[1:].split()
                await getattr(self, method)(*arguments)
            else:
                await self.cluster.run(line)
            await self.cluster.until(lambda: is_idle(self.cluster.state))

    async def make_directory(self, path: str) -> None:
        (self.cluster.root / path).mkdir()

    async def replicate(self, name: str) -> None:
        await self.cluster.replicate(name)

    async def apply(self, name: str) -> None:
        await self.client.apply_vm(VmSpec(name=name, labels={"a": "b"}), update_mask=["labels"])

    async def lose_volume(self, name: str) -> None:
        self.cluster.files(name)[1].unlink()
        await self.cluster.client.list_recovery_points(name)

    async def fail_over(self, name: str) -> None:
        node = self.cluster.vm(name).node
        await self.cluster.lose(node)
        await self.cluster.run(f"vm recover {name} --from {node} --host-is-off")
        await self.cluster.bring_back(node)

    async def return_to_old_disk(self, name: str) -> None:
        await self.run(name, f"vm stop @ --force; vm recover @ --old-disk {self._old_disk(name)}")

    async def delete_old_disk(self, name: str) -> None:
        await self.cluster.run(f"vm old-disk delete {self._old_disk(name)} --data-lost --yes")

    def _old_disk(self, name: str) -> str:
        return next(key for key, old in self.cluster.state.old_disks.items() if old.name == name)

    async def follow_plan(self, name: str) -> None:
        (advice,) = (await self.client.recovery_plan()).undecided
        assert f"VM {name}" in advice
        await self.cluster.run(shlex.join(advised_commands(advice)[0]))

    async def add_foreign_domain(self, name: str) -> None:
        (disk := self.cluster.root / "foreign.img").write_bytes(b"f" * 65536)
        domain = ForeignDomain(name=name, vcpus=1, memory_mib=64, disk_path=str(disk))
        self.cluster["node1"].backend.foreign_domains = [domain]

    async def adopt_orphan(self, name: str) -> None:
        add_orphaned_volume(self.cluster.root / "shared", self.cluster.files(name)[1])
        await self.cluster.run(f"unused adopt {ORPHAN_UUID} --node node1 --name {name}-adopted")

    async def use_unused_data(self, name: str) -> None:
        """Adopt one orphaned volume, and delete another."""
        volume = self.cluster.files(name)[1]
        for command in (f"adopt --name {name}-found", "delete"):
            orphan = shutil.copy(volume, volume.with_stem(str(uuid4())))
            await self.cluster.run(f"unused {command} {orphan.stem} --node node1")

    async def use_trash(self, name: str) -> None:
        """Purge one volume from the trash, and leave another volume there."""
        cluster = self.cluster
        for commands in ("unused delete @", "unused delete @ --to-trash"):
            await self.run(name, "volume create @ --size 1MiB")
            make_newer(cluster["node1"].data_dir, "volume", cluster.state.volumes[name].uuid)
            await cluster.run(f"volume delete {name} --no-wait")
            await self.run((await only_entry(cluster)).id, commands)

    async def delete_oldest_backup(self, name: str) -> None:
        await self.client.delete_vm_backups([self.cluster.vm(name).recent_backups[0].id])

    async def replace_enrolment(self) -> None:
        tokens = self.cluster.state.enrolments.values()
        await self.client.revoke_enrolment(max(tokens, key=lambda each: each.expires_at_ms).id)
        await self.client.create_enrolment()

    async def cancel_migration(self, name: str) -> None:
        await self.cluster["node3"].stop()
        await self.client.cancel_operation((await self.client.migrate_vm(name, "node3")).id)
        await self.cluster.bring_back("node3")

    async def cancel_live_restore(self, name: str) -> None:
        with self._patch.context() as patch:
            patch.setattr(BackupSource, "copy", lambda *_: asyncio.Event().wait())
            await self.cluster.run(f"vm backup restore {name} --replace --live")
            await self.client.cancel_live_copy(name, discard_writes=True)

    async def resolve_migration(self, name: str) -> None:
        """The source, node3, fails after the guest has arrived on the target."""
        cluster, calls = self.cluster, set[str]()

        def fail_after_switchover(call: str, _uuid: str) -> BlixardError | None:
            calls.add(call)
            return BlixardError(Code.UNAVAILABLE, "no answer") if "send:answered" in calls else None

        cluster["node3"].backend.faults.failure = fail_after_switchover
        key = (await self.client.migrate_vm(name, "node1")).id
        await cluster.until(lambda: cluster.state.operations[key].arrived)
        await cluster.lose("node3")
        await cluster.run(f"operation resolve {name} --host-is-off")
        await cluster.bring_back("node3")

    async def lose_pool(self, name: str) -> None:
        cluster = self.cluster
        shutil.rmtree(cluster.root / name)
        await cluster.until(
            lambda: all(problem_on(cluster.state.pools[name], node) for node in cluster.hosts)
        )

    async def empty_pool(self, name: str) -> None:
        cluster = self.cluster
        for path in (cluster.root / name).iterdir():
            shutil.rmtree(path)
        await cluster.until(
            lambda: all(report.is_empty for report in cluster.state.pools[name].reports.values())
        )

    async def balance(self, name: str) -> None:
        create = "vm create @-{} --image tiny --memory 2GiB --disk 2MiB;"
        await self.run(name, "node cordon node2; node cordon node3")
        await self.run(name, "".join(map(create.format, "ab")))
        await self.run(name, "node uncordon node2; node uncordon node3; cluster balance --apply")
        assert self.cluster.vm(f"{name}-a").node != self.cluster.vm(f"{name}-b").node

    async def upgrade_qemu(self) -> None:
        cluster, machine = self.cluster, "pc-q35-10.0"
        offer = replace(FACTS.offer, machines=(*FACTS.offer.machines, machine))
        defaults = FakeBackend.__init__.__kwdefaults__
        self._patch.setitem(defaults, "facts", replace(FACTS, offer=offer))
        for host in cluster.hosts.values():
            await host.restart()
        await cluster.until(
            lambda: all(machine in node.machines for node in cluster.state.nodes.values())
        )

    async def join(self, node: str) -> None:
        await self.cluster.add_hosts(node, role=MemberRole.LEARNER)

    async def leave(self, node: str) -> None:
        async with AsyncClient(self.cluster[node].endpoint) as client:
            await client.leave_cluster(removed=True)

    async def stop(self, node: str) -> None:
        await self.cluster[node].stop()

    async def locate(self, node: str) -> None:
        await self.client.locate_member(node, self.cluster.state.members[node].address)

    async def start_alone(self, name: str) -> None:
        await self.run(name, "vm stop @ --force")
        async with self.cluster.without_quorum():
            await self.cluster.run(f"vm start {name} --alone")
        await self.cluster.until(lambda: self.cluster.vm(name).state == "running")

    async def arm(self, name: str) -> None:
        cluster = self.cluster
        await cluster.until(lambda: not fencing_blocker(cluster.state, cluster.vm(name).node))
        await cluster.run(f"vm update {name} --ha restart --max-loss 3h")
        await cluster.until(lambda: cluster.vm(name).is_armed)

    async def forward_renewal(self) -> None:
        """Fail the nodes' own proposals until a node has renewed its lease through a peer."""
        results = set[str]()

        async def fail(_body: object) -> None:
            raise BlixardError(Code.UNAVAILABLE, "no leader")

        async def send(ports: LeasePorts, renewal: RenewLease, **callbacks: Any) -> None:
            ports = dataclasses.replace(ports, propose=fail, on_renewal=results.add)
            await send_renewal(ports, renewal, **callbacks)

        with self._patch.context() as patch:
            patch.setattr("blixard.reconcile.ha.lease_loop.send_renewal", send)
            await self.cluster.until(lambda: "forwarded" in results)
