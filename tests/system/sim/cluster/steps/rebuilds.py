"""Steps that replace a VM's root disk. `return_to_old_disk` undoes them."""

from __future__ import annotations

from blixard.model.tenant import SHARED
from blixard.model.vm import WaitCondition
from tests.system.sim.cluster.actor import Actor, step


@step(1.5, "RebuildVm")
def rebuild(actor: Actor) -> None:
    """Both versions have the same content, so the image cannot tell a stale replica apart."""
    vm = actor.vm(lambda vm: not (vm.location.is_shared or vm.kept_snapshots))
    if "tiny:2" not in actor.state.images:
        actor.admin.upload_image(actor.world.root / "tiny.img", "tiny", "2", tenant=SHARED)
    client = actor.tenant(vm.owner)
    if actor.chance(0.9):
        client.stop_vm(vm.name, force=True)
        client.wait_vm(vm.name, [WaitCondition.STOPPED], timeout_seconds=5)
    client.rebuild_vm(vm.name, "tiny:2" if vm.image == "tiny:1" else "tiny:1")
    if actor.chance(0.7):
        client.start_vm(vm.name)
