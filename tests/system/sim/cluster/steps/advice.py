"""Steps that run the commands which a problem or an error advises, with the real CLI."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable

from blixard.cli.base.failures import USAGE
from blixard.model.errors import BlixardError, Code, Reason
from blixard.state.liveness import unreachable_since
from blixard.state.vm.lost_disks import lost_disks
from tests.support.remedies import advised_commands, find
from tests.support.simulation import threads
from tests.system.sim.cluster.actor import Actor, require, step
from tests.system.sim.cluster.steps.backups import stored_backups

_TRANSIENT_CODES = frozenset({Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.CONFLICT})
_NEEDS_A_REAL_HOST = re.compile(r"'blixard (doctor|support|vm console)")
_NEEDS_A_REPAIR_FIRST = re.compile(
    r"remove the cause(, then| and)|stop or migrate other VMs|is uncordoned|, once "
)
_LACKS_ARGUMENTS = re.compile(r"'blixard (vm purge|vm recover|[^']* [A-Z]+)'")
_ROUTINE = re.compile(r"'blixard [^']* (show|restart) ")
_STABLE_SECONDS = 2


@step(2)
def follow_advice(actor: Actor) -> None:
    """Follow the remedy of a problem."""
    _require_quorum(actor)
    with actor.alone():
        feasible = [p for p in actor.admin.problems().problems if _is_feasible(actor, p.remedy)]
        rare = [problem for problem in feasible if not _ROUTINE.search(problem.remedy)]
        require(rare or actor.chance(0.3))
        problem = actor.pick(rare or feasible, lambda found: found.kind + found.summary)

        def current_remedy() -> str:
            current = find(actor.admin.problems().problems, problem.kind, problem.subject)
            return current.remedy if current else ""

        _follow(actor, problem.remedy, current_remedy)


@step(2)
def follow_error_advice(actor: Actor) -> None:
    """Repeat the last request whose refusal has advised a command, and follow the new refusal."""
    _require_quorum(actor)
    require(actor.world.refused_with_advice)
    method, request = actor.world.refused_with_advice.pop()

    def current_error() -> str:
        try:
            actor.admin.call(method, request)
        except BlixardError as error:
            return error.message
        return ""

    with actor.alone():
        require(_is_feasible(actor, message := current_error()))
        _follow(actor, message, current_error)


def _require_quorum(actor: Actor) -> None:
    require(len(actor.world.faulty) < 2 and actor.entry.name not in actor.world.faulty)
    require(actor.entry.name in actor.world.hypervisors)  # A witness refuses to store data.


def _follow(actor: Actor, advice: str, current_advice: Callable[[], str]) -> None:
    """A refusal is a violation if the same advice is given before and after the refusal."""
    for line in map(shlex.join, advised_commands(advice)):
        if line.startswith("vm wait ") or not _run(actor, line):  # No fault ends during a wait.
            continue
        # The work of an earlier step may have changed the state since the advice was given.
        threads.sleep(_STABLE_SECONDS)
        require(current_advice() == advice)
        # No advice can allow for a fault that the cluster has not noticed yet.
        require(all(unreachable_since(actor.state, node) for node in actor.world.faulty))
        if (refusal := _run(actor, line)) and current_advice() == advice:
            require(not _protects_unnoticed_loss(actor, refusal))
            actor.world.fail("an advised command is refused", f"{advice}\n{line}\n{refusal}")
        require(not refusal)
    actor.did("followed the advice")


def _protects_unnoticed_loss(actor: Actor, refusal: str) -> bool:
    """Return whether a deletion was refused because of a lost disk that no problem lists yet.

    A node looks for disks only before a start, and every ten minutes while the guest is off.
    """
    is_protection = actor.refusal and actor.refusal.reason == Reason.BEST_RECOVERY_POINT
    return bool(is_protection) and any(
        f"of VM {vm.name}," in refusal
        for vm in actor.state.vms.values()
        if vm.uuid in actor.world.data.losses.destroyed and not lost_disks(vm)
    )


def _run(actor: Actor, line: str) -> str:
    """Run a command, and return its output if the cluster refuses the command."""
    actor.refusal = None
    actor.events.append(f"blixard {line}")
    code, output = threads.run(actor.world.try_run(line, node=actor.entry.name))
    is_refused = actor.refusal is not None and actor.refusal.code not in _TRANSIENT_CODES
    if code == USAGE or (code and is_refused):
        return output
    require(not code)  # A fault has kept the command from finishing.
    return ""


def _is_feasible(actor: Actor, advice: str) -> bool:
    """Return whether an advice has commands, and whether the conditions in its text are true."""
    world, state = actor.world, actor.state
    obstacles = (_NEEDS_A_REAL_HOST, _NEEDS_A_REPAIR_FIRST, _LACKS_ARGUMENTS)
    if any(pattern.search(advice) for pattern in obstacles):
        return False
    is_running = (world[node].has_power for node in world.hosts if unreachable_since(state, node))
    if "--host-is-off" in advice and any(is_running):
        return False
    if "'blixard vm backup" in advice and (world.storage.full or world.storage.hung):
        return False
    if restore := re.search(r"'blixard vm backup restore\S* (\S+)", advice):
        vm = state.vm(restore[1])
        backups = {backup.id for backup in stored_backups(actor, vm)} if vm else set()
        return bool(backups) and backups.isdisjoint(world.store_damage.backups)
    return bool(advised_commands(advice))
