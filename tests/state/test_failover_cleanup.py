"""A failover finishes the deletion of a VM on a shared pool, and reports detached volumes."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.vm import Power, VmState
from blixard.model.vm_recovery import RecoverVm
from blixard.services.views.records import status
from blixard.state import codec, failover
from blixard.state.replay_levels import FAILOVER_CLEANUP_LEVEL
from blixard.state.vm import detached_volumes
from blixard.state.vm.volumes import attach_volumes
from tests.services.problems.test_rules import add_unreplicated_volume, after, lose, on_pool, vm
from tests.services.problems.world import World


def recover(world: World, *, host_is_off: bool = True) -> Code | None:
    revision = world.vm().revision
    body = RecoverVm(uuid="web", expect_revision=revision, node="n2", host_is_off=host_is_off)
    return world.propose(body).code


def test_an_armed_vm_goes_to_another_node_for_deletion_once_the_lease_has_expired() -> None:
    world = after(on_pool, lose("n1"), vm(deleting=True))
    assert world.seconds_until_failover() == after(on_pool, lose("n1")).seconds_until_failover()
    assert (world.vm().deleting, world.vm().power) == (True, Power.STOPPED)


def test_the_deletion_of_a_vm_that_is_not_armed_needs_a_confirmation() -> None:
    world = after(on_pool, vm(armed_epoch=UNSET, deleting=True))
    world.add_vm("armed")
    world.lose("n1")
    assert world.seconds_until_failover(limit=100) is None
    assert world.state.leases["n1"].state == "expired"
    assert recover(world, host_is_off=False) is Code.FAILED_PRECONDITION
    assert recover(world) is None
    assert (world.vm().node, world.vm().power) == ("n2", Power.STOPPED)


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_the_rules_need_their_feature_level(is_upgraded: bool) -> None:
    world = after(on_pool, add_unreplicated_volume, vm(deleting=True))
    state = replace(world.state, level=FAILOVER_CLEANUP_LEVEL - (not is_upgraded))
    assert bool(failover.failover_blocker(state, world.vm(), host_is_off=True)) != is_upgraded
    assert (failover.fail_over_removed_node(state, "n1").vms["web"].node != "n1") == is_upgraded
    spec = replace(world.vm().spec, disks=())
    assert bool(detached_volumes.after_failover(state, world.vm(), spec)) == is_upgraded


def test_a_detached_volume_is_reported_until_it_is_attached_again() -> None:
    world = after(add_unreplicated_volume, lose("n1"))
    original = world.vm()
    world.seconds_until_failover()
    world.report("web", VmState.RUNNING)
    shown = status(world.vm(), world.state)
    assert "detached volume data, which only node n1 has" in shown.message
    assert "detached volume data" in shown.ha.message
    assert codec.decode(codec.encode(world.state)).vms["web"] == world.vm()

    returned = replace(world.vm(), node="n1", spec=original.spec)
    _, attached = attach_volumes(world.state, world.vm(), returned, ())
    assert attached.recovery.detached_volumes is UNSET
