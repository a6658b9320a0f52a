"""A node has an image if it stores the same content under any name."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmReport
from blixard.scheduler.placement import scores
from blixard.scheduler.vm.disks import check_image_available
from blixard.services.images.distribution import prefetch_selectors
from blixard.services.views import records as views
from tests.replication.test_replication import Guest, guest
from tests.support.clusters.in_process_hosts import IMAGE

__all__ = ["guest"]


async def test_vm_on_an_image_alias_gets_its_replica(guest: Guest) -> None:
    hosts = guest.hosts
    hosts.commit(c.PutImage(image=replace(IMAGE, name="second", holders=("n1",))))
    uuid = "33333333-3333-3333-3333-333333333333"
    spec = replace(guest.vm.spec, name="web2", image="second:1")
    vm = replace(guest.vm, name="web2", uuid=uuid, spec=spec, image="second:1")
    hosts.commit(c.CreateVm(vm=replace(vm, report=VmReport(), standbys=UNSET)))
    await guest.until(lambda: hosts.state.vms[uuid].has_copy)

    state, second = hosts.state, hosts.state.images["second:1"]
    assert views.image(second, state).holders == ("n1", "n2", "n3")
    assert not prefetch_selectors(state, second, ["n2"])
    assert "fetches" not in scores.describe_rank(state, state.vms[uuid], "n2")
    not_sharing = replace(state.nodes["n2"], image_sharing=False)
    check_image_available(
        replace(state, nodes=state.nodes.insert("n2", not_sharing)), second, "n2", "image"
    )
