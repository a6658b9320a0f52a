"""Steps that fill and manage the trash. None of them may affect the data of a VM."""

from __future__ import annotations

import os

from blixard.hypervisor.disks.staging import Staging
from blixard.hypervisor.host.layout import Layout
from tests.support.clusters.stray_data import listed_trash
from tests.system.sim.cluster.actor import Actor, step


@step(0.3)
def abandon_restore(actor: Actor) -> None:
    """Leave the complete files of a restore that has no record, and is due for the cleanup."""
    node = actor.pick(name for name in actor.world.hypervisors if name not in actor.world.faulty)
    staging = Staging(Layout(actor.world[node].data_dir).vms, f"{actor.random.getrandbits(32):x}")
    staging.create()
    staging.files.disk.write_bytes(b"abandoned")
    staging.finish()
    for path in staging.files.directory.iterdir():
        os.utime(path, (0, 0))
    actor.did(f"abandoned a restore on {node}")


@step(1, "DeleteUnusedData")
def change_trash(actor: Actor) -> None:
    hosts = (host for host in actor.world.hosts.values() if any(host.data_dir.glob("trash/*")))
    node, admin = actor.pick(host.name for host in hosts), actor.admin
    entry = actor.pick(listed_trash(admin, node), lambda entry: entry.id)
    admin.delete_unused_data(entry.id, node=node, to_trash=actor.chance(0.7))
