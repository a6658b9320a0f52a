"""A step that lists unused data, and deletes an orphan. It must not affect the data of a VM."""

from __future__ import annotations

from uuid import UUID

from blixard.hypervisor.fake.volumes import create_volume
from blixard.hypervisor.host.layout import Layout
from tests.system.sim.cluster.actor import Actor, step


@step(0.5, "AdoptUnusedData", "DeleteUnusedData")
def delete_orphan(actor: Actor) -> None:
    node = actor.pick(name for name in actor.world.hypervisors if name not in actor.world.faulty)
    uuid, admin = str(UUID(int=actor.random.getrandbits(128), version=4)), actor.admin
    actor.world.data.losses.orphaned.add(uuid)
    create_volume(Layout(actor.world[node].data_dir).volume(uuid), 1 << 20)
    entries = admin.unused_data(node=node).entries
    entry = actor.pick((each for each in entries if each.uuid == uuid), lambda each: each.id)
    admin.adopt_unused_data(entry.id, node=node, dry_run=True)
    admin.delete_unused_data(entry.id, node=node)
