"""The state of the model: host n1 with one highly available VM, the log, and the leader's clock.

Time advances in ticks, and all times are relative to the present, which keeps the model finite. A
network partition needs no event of its own, because any number of ticks may pass between two steps
of the daemon. For the same reason, the daemon may hang at any point.
"""

from __future__ import annotations

from enum import Enum, IntEnum
from typing import NamedTuple

from blixard.guard.messages import Instructions, Status

TICK_SECONDS = 15
"""The default lease is two ticks, and the default watchdog timeout is one."""
NOW = 10_000.0
"""The present, on the clock of leases. A deadline that has passed is 0."""
CLOSED = -1


class Event(Enum):
    """The faults and requests, of which a search allows a limited number."""

    POWER_LOSS = "n1 loses its power"
    WATCHDOG_LOSS = "n1 boots without a watchdog"
    SHUTDOWN = "n1 begins to shut down"
    OUTAGE = "the leader finds n1 missing after an outage of the cluster"
    END_WAIT = "an operator ends the wait for n1"
    DAEMON_CRASH = "the daemon crashes"
    DAEMON_STOP = "the daemon stops"
    GUARD_HANG = "the guard hangs"
    GUARD_STOP = "the guard is asked to stop"
    FREEZE_FAILURE = "the guest ignores SIGSTOP"
    GUEST_EXIT = "the guest exits"
    SLOW_EXIT = "a write on a shared pool keeps the guest from exiting"
    DELAY = "a command is delayed"
    REPLICA_LAG = "the replicas fall behind or catch up"
    SWITCH = "an operator disarms or arms the cluster"
    STORAGE_LOSS = "n1 reports that it has lost the VM's storage"
    TARGET_HEALTH = "the other nodes become unhealthy or recover"
    BMC_REMOVAL = "an operator removes the BMC of n1"
    TARGET_CAPACITY = "the other nodes run out of memory or regain it"


class Storage(Enum):
    """Where the VM's disks are."""

    REPLICAS = "replicas"
    SHARED = "a shared pool"
    SAN = "a shared pool whose locks cannot fence"


class Guest(IntEnum):
    """The state of the guest's process on n1."""

    OFF = 0
    FROZEN = 1
    RUNNING = 2


class GuardMode(IntEnum):
    """What the guard's process does."""

    INACTIVE = 0  # it hangs, or has exited
    RUNNING = 1
    STOPPING = 2


class Daemon(NamedTuple):
    """The memory of n1's daemon.

    :param acknowledged: the newest instructions that the guard is known to enforce.
    :param renewal: a committed renewal whose reply has not arrived: its deadline, and whether
        another member forwarded the renewal.
    :param is_shutting_down: whether the daemon announces the host's shutdown instead of renewing.
    """

    is_caught_up: bool = False
    acknowledged: Instructions = Instructions()
    renewal: tuple[float, bool] | None = None
    is_shutting_down: bool = False


class Node(NamedTuple):
    """Everything that n1's daemon can read.

    :param known: the newest replicated state that n1 has applied.
    :param daemon: None while the daemon does not run.
    """

    known: int
    daemon: Daemon | None = Daemon()
    instructions: Instructions = Instructions()
    status: Status | None = None
    has_watchdog: bool = True


class World(NamedTuple):
    """One state of the model. All fields are small and hashable.

    :param log: the newest replicated state.
    :param events: how many more events may occur.
    :param silence: the ticks since the leader saw the newest renewal.
    :param watchdog: the ticks until the watchdog has reset the host, or CLOSED.
    :param has_permit: whether the file exists that lets libvirt start the guest.
    :param delayed: commands that can still be committed, although their proposers have given up.
    :param was_cut: whether the BMC has cut the power. That needs no event, but happens only once.
    :param has_written: on a SAN, whether the guest has run since n1 last lost its power.
    """

    log: int
    node: Node
    events: int
    silence: int = 0
    is_powered: bool = True
    guard: GuardMode = GuardMode.RUNNING
    watchdog: int = CLOSED
    guest: Guest = Guest.RUNNING
    can_freeze: bool = True
    has_permit: bool = True
    delayed: tuple[int, ...] = ()
    was_cut: bool = False
    can_exit: bool = True
    has_written: bool = False


Transition = tuple[str, World]


def after_tick(deadline: float) -> float:
    """Return a deadline as it appears one tick later."""
    return deadline - TICK_SECONDS if deadline - TICK_SECONDS > NOW else 0.0


def powered_off(world: World) -> World:
    """Cut n1's power. Only its copy of the log survives."""
    node = Node(world.node.known, daemon=None, has_watchdog=world.node.has_watchdog)
    return World(
        world.log,
        node,
        world.events,
        world.silence,
        is_powered=False,
        guard=GuardMode.INACTIVE,
        guest=Guest.OFF,
        has_permit=False,
        delayed=world.delayed,
        was_cut=world.was_cut,
    )
