"""Steps that back up the cluster state, and restore it after all daemons were killed at once."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from functools import partial

from msgspec.structs import replace

from blixard.daemon.joining.rejoin import rejoin
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.vm import Power, VmSpec, VmState
from blixard.reconcile.recovery.catch_up_loop import RECHECK_SECONDS
from blixard.state.activities.kinds import Activity
from blixard.state.activities.vm_activities import activities
from blixard.state.catch_up_status import awaited_nodes
from blixard.state.cluster import ClusterState
from tests.support.clusters.state_restore import forget_cluster, restore_log
from tests.support.simulation import threads
from tests.support.simulation.host import SimulatedHost
from tests.system.sim.cluster.actor import Actor, listed_in, require, step
from tests.system.sim.cluster.checks.catch_up import CatchUpCheck
from tests.system.sim.cluster.checks.waiting import eventually
from tests.system.sim.cluster.steps.members import join_again, missing_voters
from tests.system.sim.cluster.world import TENANTS

_BACKUP = "cluster.state"


@step(1.5, essential=True)
def back_up_state(actor: Actor) -> None:
    actor.admin.backup_state(actor.world.root / _BACKUP, overwrite=True)
    actor.did("backs up the state")


@step(1, essential=True)
def restore_state(actor: Actor) -> None:
    """The hosts return in a random order. Faults of the storage and the hypervisor continue."""
    world = actor.world
    require((world.root / _BACKUP).exists())
    work = actor.random.sample(list(Activity), 6) if actor.chance(0.8) else []
    actor.wait_for(lambda: _is_moment(actor, work), 60)
    require(_is_moment(actor, []))
    actor.did("all hosts lose their logs")
    with listed_in(world.faulty, "all"), listed_in(world.exclusive, actor):
        threads.wait(actor.host().process.pause_after(1 + int(actor.random.random() ** 3 * 500)))
        # Only a voter that is not a witness has the cluster's keys.
        first = world[actor.pick({*world.voters} & {*world.hypervisors})]
        hosts = actor.random.sample(list(world.hosts.values()), len(world.hosts))
        for each in hosts:
            each.kill()
        world.outdated.clear()  # A sole member activates its own level, which the others then need.
        check, actor.entry = CatchUpCheck(world), first
        with (
            listed_in(world.checks, check),
            listed_in(world.recovering, actor),
            listed_in(world.watchers, check.excuse_fenced_guests),
        ):
            threads.sleep(actor.pick((0, 35)))  # After 30 s, the guards fence the armed guests.
            _restore(actor, first, [host for host in hosts if host is not first])
            eventually(world, "the catch-up never ends", partial(_catching_up, actor))
            # A node judges its data again after the other nodes have added their records.
            undecided = partial(_undecided, actor)
            eventually(world, "a recovery needs a decision", undecided, 2 * RECHECK_SECONDS)
            check.verify()
            eventually(world, "a recovery cannot be finished", partial(_finish, actor, check))
    world.count("state restore")


def _is_moment(actor: Actor, work: list[Activity]) -> bool:
    """Wait for some of the `work`, if any. A host cannot join with a full disk or a wrong clock."""
    world, state = actor.world, actor.state
    has_full_disk = world.hosts.keys() & world.storage.full
    if world.faulty or has_full_disk or any(world.system.clock_offsets.values()):
        return False
    return not work or any(
        kind in work for vm in state.vms.values() for kind in activities(state, vm)
    )


def _restore(actor: Actor, first: SimulatedHost, others: list[SimulatedHost]) -> None:
    world = actor.world
    actor.did(f"restores the state on {first.name}")
    world.begin_log(restore_log(first, world.root / _BACKUP))
    threads.run(first.start())
    # The cluster accepts a witness only after the other voters.
    for host in sorted(others, key=lambda host: host.name not in world.hypervisors):
        threads.sleep(actor.random.choice((0, 0, 3)))
        if actor.chance(0.2):  # The host first runs an empty cluster.
            forget_cluster(host)
            join_again(actor, host)
        else:
            shutil.rmtree(host.data_dir / "raft")
            eventually(world, "a host cannot join", partial(_rejoin, actor, host))
            threads.run(host.start())


def _rejoin(actor: Actor, host: SimulatedHost) -> Iterator[str]:
    token, _ = actor.admin.create_enrolment(role=actor.world.roles[host.name])
    threads.run(rejoin(host.load_settings(), [actor.entry.daemon.addresses["https"]], token))
    yield from ()


def _catching_up(actor: Actor) -> Iterator[str]:
    yield from awaited_nodes(actor.state)
    yield from actor.admin.recovery_plan().awaited_pools
    yield from missing_voters(actor)


def _undecided(actor: Actor) -> Iterator[str]:
    return (data.reason for data in actor.state.catch_up.undecided)


def _finish(actor: Actor, check: CatchUpCheck) -> Iterator[str]:
    """Do the operator's part: repeat the deletions and settings that no data describes."""
    admin, lost = actor.admin, check.lost
    if not actor.state.restore_pause:
        return
    for name in actor.state.policies:
        admin.delete_policy(name)
    for name in actor.state.quotas:
        admin.remove_quota(name)
    for name in actor.state.cordons:
        admin.uncordon_node(name)
    rules = replace(actor.state.placement_rules, memory_per_mille=1000)
    admin.set_placement_rules(rules, ["memory_per_mille"])
    if pending := [*_repeat_deletions(actor, lost), *_start_guests(actor)]:
        actor.events[2:] = pending  # for the report of a step that never ends
        yield from pending
        return
    for name in TENANTS:
        for token in actor.state.tokens.values():
            if token.name == name and not token.revoked:  # from an earlier attempt
                admin.revoke_token(token.id)
        actor.world.set_token(name, admin.create_token(name, Role.OPERATOR, tenants=[name]))
    admin.set_ha_armed(True)
    admin.set_restore_pause(paused=False)


def _repeat_deletions(actor: Actor, lost: ClusterState) -> Iterator[str]:
    admin, state = actor.admin, actor.state
    for vm in state.vms.values():
        if vm.deleting:
            yield f"{vm.name} is being deleted: {vm.report.message}"
            if vm.uuid not in lost.vms and "blixard vm purge" in vm.report.message:
                admin.purge_deleted_vm(vm.name, uuid=vm.uuid)
        elif vm.uuid not in lost.vms or lost.vms[vm.uuid].deleting:
            yield f"{vm.name} was deleted"
            if vm.spec.deletion_protection:
                admin.update_vm(VmSpec(name=vm.name), update_mask=["deletion_protection"])
            if vm.live_copy:
                admin.cancel_live_copy(vm.name, discard_writes=True)
            else:
                admin.delete_vm(vm.name, force=True)


def _start_guests(actor: Actor) -> Iterator[str]:
    """Start the guests whose start was forgotten, as ``restore-vms`` does."""
    for vm in actor.state.vms.values():
        is_lost = vm.uuid in actor.world.data.losses.destroyed
        if not is_lost and (vm.unexamined or vm.moving or vm.state is VmState.CREATING):
            yield f"{vm.name} is {vm.state}: {vm.report.message}"
        elif vm.power is Power.RUNNING and vm.state is VmState.STOPPED:
            try:
                actor.admin.start_vm(vm.name)
            except BlixardError:  # For example, another VM has the device.
                actor.admin.stop_vm(vm.name)
