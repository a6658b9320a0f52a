"""What a test or a simulation makes go wrong in the fake backend."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from blixard.model.errors import BlixardError
from blixard.vm.backend import DomainState


def _no_failure(operation: str, uuid: str) -> BlixardError | None:
    return None


def _no_guest(uuid: str) -> bool:
    return False


def _running(uuid: str) -> DomainState:
    return DomainState.RUNNING


def _every_bridge(name: str) -> bool:
    return True


class Faults(msgspec.Struct, kw_only=True):
    """What goes wrong; may be changed while the backend runs.

    :param failure: asked with (method name, uuid or "") at the beginning of each call and, as
        ``define:commit``, between making a domain's files and recording its definition; an
        error returned is raised there.
    :param ignores_power_button: asked with a uuid; True leaves the guest running.
    :param lacks_agent: asked with a uuid; True for a guest without an agent.
    :param has_bridge: asked with a bridge of the network table; False: the host lacks it.
    :param ignores_balloon: asked with a uuid; True leaves the guest all the memory it can have.
    :param keeps_disks: asked with a uuid; True: the guest lets go of no disk while it runs.
    :param leaves: asked with the uuid of a guest that could not be sent to another host. RUNNING:
        it goes on here, as with libvirt; PAUSED: it stands still, as where libvirtd was killed;
        FAILED: its process was killed.
    :param loses_checkpoints: asked with a uuid at each checkpoint; True: the earlier ones are gone.
    """

    failure: Callable[[str, str], BlixardError | None] = _no_failure
    ignores_power_button: Callable[[str], bool] = _no_guest
    lacks_agent: Callable[[str], bool] = _no_guest
    has_bridge: Callable[[str], bool] = _every_bridge
    ignores_balloon: Callable[[str], bool] = _no_guest
    keeps_disks: Callable[[str], bool] = _no_guest
    leaves: Callable[[str], DomainState] = _running
    loses_checkpoints: Callable[[str], bool] = _no_guest
