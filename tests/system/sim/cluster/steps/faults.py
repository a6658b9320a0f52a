"""Steps that break something, and repair it after a while."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from blixard.hypervisor.contract.backend import ACTIVE_STATES, DomainState
from blixard.model.errors import BlixardError, Code
from blixard.model.ha import HaMode
from blixard.model.operation import OperationKind
from blixard.model.vm import NicSpec, VmSpec, VmState
from blixard.reconcile.migration.deadlines import wait_message
from blixard.state.activities.kinds import Activity
from blixard.state.activities.traits import TRAITS
from tests.support.simulation import threads
from tests.support.simulation.host import SimulatedHost
from tests.support.simulation.storage import RAFT_LOG
from tests.system.lab.sequences.model import LOCAL_POOL, SHARED_POOL
from tests.system.sim.cluster.actor import Actor, listed_in, require, step
from tests.system.sim.cluster.checks.waiting import eventually
from tests.system.sim.cluster.world import NETWORK, STORE

_OUTAGE_SECONDS = (0.5, 3, 30, 65)
"""A node counts as unreachable after 20 s, and its VMs fail over after 50 s."""
_RELIABLE_CALLS = frozenset({"open", "observe", "observe_all", "facts", "send:waiting"})
_WORK = (*Activity, *OperationKind)
_WAIT_SECONDS = 60


def _busy_hosts(actor: Actor, work: Collection[Activity | OperationKind]) -> set[str]:
    state = actor.state
    moves, jobs = (
        [found for found in table.values() if found.kind in work and not found.ended]
        for table in (state.operations, state.backup_operations)
    )
    tests = [TRAITS[kind].is_active for kind in work if isinstance(kind, Activity)]
    return {
        *(node for move in moves for node in (move.source, move.target) if node),
        *(job.node for job in jobs),
        *(vm.node for vm in state.vms.values() for is_active in tests if is_active(state, vm)),
    }


@contextmanager
def victim(actor: Actor, fault: str, *, is_only_fault: bool = False) -> Iterator[SimulatedHost]:
    """Choose a host, preferably a busy one. A second victim, which can end the quorum, is rare.

    The fault waits for one of a few kinds of work, because it would seldom meet short or rare work.
    """
    faulty, may_be_second = actor.world.faulty, actor.chance(0.1) and not is_only_fault
    require(may_be_second or not faulty)
    awaited = partial(_busy_hosts, actor, actor.random.sample(_WORK, 3))
    actor.wait_for(awaited, _WAIT_SECONDS)
    require((may_be_second or not faulty) and (awaited() or actor.chance(0.3)))
    preferred = awaited() or _busy_hosts(actor, _WORK) or {actor.vm().node}
    if actor.chance(0.15):  # A witness is never busy.
        preferred = set(actor.world.hosts)
    host = actor.host(lambda host: host.name in preferred and host.name not in faulty)
    actor.did(f"{host.name} {fault}")
    with listed_in(faulty, host.name):
        yield host
    actor.did(f"repaired at {actor.world.elapsed:.3f} s")


def interrupt(actor: Actor, host: SimulatedHost) -> None:
    """Stop the daemon at one of its next awaits."""
    threads.wait(host.process.pause_after(1 + int(actor.random.random() ** 3 * 500)))


@step(0.1, essential=True)
def wait(actor: Actor) -> None:
    """Let time pass, also while no other step finds a target. Never counts as accepted."""
    actor.events.append("time passes")


@step(0.6)
def kill_daemon(actor: Actor) -> None:
    with victim(actor, "is killed") as host:
        interrupt(actor, host)
        host.kill()
        actor.keep_fault(*(0.1, 1, 3) * 3, 60)
        threads.run(host.start())


@step(0.08)
def restart_daemon(actor: Actor) -> None:
    with victim(actor, "restarts") as host:
        threads.run(host.restart())


@step(0.1)
def pause_daemon(actor: Actor) -> None:
    with victim(actor, "hangs") as host:
        interrupt(actor, host)
        actor.keep_fault(*_OUTAGE_SECONDS)
        host.process.resume()


@step(0.4, essential=True)
def cut_power(actor: Actor) -> None:
    with victim(actor, "loses power") as host:
        interrupt(actor, host)
        host.cut_power()
        actor.keep_fault(5, 35, 35, 65)
        threads.run(host.start())


@step(0.8)
def lose_migrating_host(actor: Actor) -> None:
    """Cut the power until the migration has ended, or says that it needs the host."""
    world, vm = actor.world, actor.vm(lambda vm: vm.moving)
    require(not world.faulty)
    migration = actor.state.operations[vm.moving]
    host = world[actor.pick((migration.source, migration.target))]
    if actor.chance(0.6):  # The moment before the run permit moves is too short to hit by chance.
        actor.wait_for(partial(world[migration.target].domains.is_executing, vm.uuid), 5)
        require(not world.faulty)

    def unexplained_wait() -> Iterator[str]:
        current = actor.state.operations.get(migration.id)
        if current and not current.ended:
            message = wait_message(actor.state, current)
            if not (current.may_have_left and f"Bring {host.name} back" in message):
                yield f"the migration of {vm.name} is {current.state}: {message}"

    with listed_in(world.faulty, host.name):
        actor.did(f"{host.name} loses power during the migration of {vm.name}")
        host.cut_power()
        eventually(world, "a migration waits for a lost host", unexplained_wait)
        actor.keep_fault(5, 35, 35)
        threads.run(host.start())


@step(0.35)
def shut_down_host(actor: Actor) -> None:
    with victim(actor, "shuts down") as host:
        faults, is_slow = actor.world.hypervisor_faults[host.name], actor.chance(0.8)
        faults.ignores_power_button = lambda uuid: is_slow
        shutdown = actor.world.loop.create_task(host.shut_down())
        threads.sleep(25 * is_slow)
        faults.ignores_power_button = lambda uuid: False
        threads.wait(shutdown)
        actor.keep_fault(3, 3, 30)
        threads.run(host.start())


@step(0.2)
def partition(actor: Actor) -> None:
    network = actor.world.network
    with victim(actor, "is cut off") as host:
        others = [name for name in actor.world.hosts if name != host.name]
        others = [actor.pick(others)] if actor.chance(0.3) else others
        actor.did(f"from {' and '.join(others)}")
        for other in others:
            network.cut(host.name, other)
        actor.keep_fault(*_OUTAGE_SECONDS)
        for other in others:
            network.repair(host.name, other)


@step(0.1)
def cut_link(actor: Actor) -> None:
    """Cut one link between two voters, which the other hosts still reach."""
    world = actor.world
    require(world.tolerates_fault)
    first, second = actor.random.sample(world.voters, 2)
    actor.did(f"the link between {first} and {second} is cut")
    with listed_in(world.faulty, first, second):
        world.network.cut(first, second)
        actor.keep_fault(20, 45, 80)
        world.network.repair(first, second)


@step(0.2)
def lose_uplink(actor: Actor) -> None:
    """The guests' network fails on one host or on all hosts, once or repeatedly."""
    vm = actor.vm(lambda vm: vm.spec.ha is HaMode.RESTART and vm.state is VmState.RUNNING)
    require(all(faults.has_uplink(NETWORK) for faults in actor.world.hypervisor_faults.values()))
    if all(nic.network != NETWORK for nic in vm.spec.nics):
        spec = VmSpec(name=vm.name, nics=(NicSpec(network=NETWORK),))
        actor.tenant(vm.owner).update_vm(spec, update_mask=["nics"])
    hosts = actor.world.hypervisors if actor.chance(0.2) else [vm.node]
    faults = [actor.world.hypervisor_faults[host] for host in hosts]
    losses = actor.pick((1, 1, 3))
    actor.did(f"the uplink of {' and '.join(hosts)} fails, {losses} in a row")
    for _ in range(losses):
        for is_up in (False, True):
            for host_faults in faults:
                host_faults.has_uplink = lambda network, is_up=is_up: is_up
            with listed_in(actor.world.exclusive, actor):  # Let the other steps meet the migration.
                threads.sleep(6 if is_up or losses > 1 else 14)
            actor.keep_fault(*((0, 5) if is_up or losses > 1 else (3, 25, 40)))


@step(0.1)
def fail_switch(actor: Actor) -> None:
    """Turn off one of the two switches."""
    network, switch = actor.world.network, actor.pick((0, 0, 0, 1))
    has_standby = all(member.standby_addresses for member in actor.state.members.values())
    require(has_standby and not actor.world.faulty)
    actor.did(f"switch {switch + 1} is off")
    with listed_in(actor.world.faulty, "switch"):
        network.fail_switch(switch)
        actor.keep_fault(*_OUTAGE_SECONDS)
        network.fail_switch(None)


@step(0.05)
def drop_jumbo_frames(actor: Actor) -> None:
    """Plans then avoid the first switch, although leases and calls still pass it."""
    network = actor.world.network
    require(not network.drops_jumbo_frames)
    actor.did("switch 1 drops jumbo frames")
    network.drops_jumbo_frames = True
    actor.keep_fault(20, 45, 80)
    network.drops_jumbo_frames = False


@step(0.15)
def jump_clock(actor: Actor) -> None:
    offsets = actor.world.system.clock_offsets
    require(not any(offsets.values()))
    host, seconds = actor.host(), actor.pick((-3600, -100, -5, 5, 100, 3600))
    actor.did(f"the clock of {host.name} jumps by {seconds} s")
    offsets[host.name] = seconds
    actor.keep_fault(3, 20)
    offsets[host.name] = 0


@step(0.2)
def fill_storage(actor: Actor) -> None:
    device = actor.pick((STORE, SHARED_POOL, LOCAL_POOL, actor.host().name))
    actor.did(f"{device} is full")
    with listed_in(actor.world.storage.full, device):
        actor.keep_fault(2, 10, 30)


@step(0.2)
def hang_storage(actor: Actor) -> None:
    device = actor.pick((STORE, SHARED_POOL))
    hosts = list(actor.world.hosts) if actor.chance(0.3) else [actor.host().name]
    actor.did(f"{device} hangs for {' and '.join(hosts)}")
    with listed_in(actor.world.storage.hung, *((host, device) for host in hosts)):
        actor.keep_fault(3, 10, 30, 80)


@step(0.05)
def hang_raft_log(actor: Actor) -> None:
    hung = actor.world.storage.hung
    with victim(actor, "cannot write its log") as host, listed_in(hung, (host.name, RAFT_LOG)):
        actor.keep_fault(*_OUTAGE_SECONDS)


@step(0.1)
def slow_down_raft_logs(actor: Actor) -> None:
    """Slow down the flushes of one host or of all hosts. Other faults can strike meanwhile."""
    flush_seconds = actor.world.storage.flush_seconds
    require(not flush_seconds)
    hosts = list(actor.world.hosts) if actor.chance(0.4) else [actor.host().name]
    seconds = actor.pick((0.5, 1.2, 2.5) if len(hosts) > 1 else (1.2, 2.5, 6, 20))
    actor.did(f"a flush of the log takes {seconds} s on {' and '.join(hosts)}")
    flush_seconds.update(dict.fromkeys(hosts, seconds))
    actor.keep_fault(10, 30, 65)
    flush_seconds.clear()


@step(0.25)
def damage_chunk(actor: Actor) -> None:
    require(packs := actor.world.store_damage.read_packs())
    actor.world.store_damage.flip_bit(pack := actor.random.choice(packs), actor.random)
    actor.did(f"a bit flips in pack {pack.name}")


@step(0.3)
def lose_root_disk(actor: Actor) -> None:
    vm = actor.vm(lambda vm: vm.state is VmState.STOPPED and not (vm.moving or vm.live_copy))
    record = actor.world[vm.node].domains.records.get(vm.uuid)
    require(vm.settled and record and record.state not in ACTIVE_STATES)
    Path(record.domain.overlay.path).unlink(missing_ok=True)
    actor.world.data.losses.destroyed.add(vm.uuid)
    actor.did(f"{vm.name} loses its root disk")
    if actor.chance(0.7):
        actor.admin.start_vm(vm.name)  # The node then notices the loss.


@step(0.5)
def crash_guest(actor: Actor) -> None:
    vm = actor.vm()
    host = actor.host(lambda host: vm.uuid in host.domains.active())
    actor.did(f"{vm.name} crashes on {host.name}")
    host.domains.set_state(vm.uuid, DomainState.FAILED, "crashed")


@step(0.3)
def disturb_hypervisor(actor: Actor) -> None:
    host, probability = actor.host(), actor.pick((0.05, 0.3))
    faults = actor.world.hypervisor_faults[host.name]

    def failure(call: str, uuid: str) -> BlixardError | None:
        fails = call not in _RELIABLE_CALLS and actor.chance(probability)
        return BlixardError(Code.UNAVAILABLE, f"libvirtd has lost {call}") if fails else None

    actor.did(f"calls to the hypervisor of {host.name} fail")
    state = actor.pick((DomainState.RUNNING, DomainState.PAUSED, DomainState.FAILED))
    faults.failure, faults.state_after_failed_migration = failure, lambda uuid: state
    actor.keep_fault(3, 10)
    faults.failure = lambda call, uuid: None
