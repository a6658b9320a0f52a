"""Defines the faults that a test or simulation can inject into the fake backend."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from blixard.hypervisor.contract.backend import DomainState
from blixard.model.errors import BlixardError
from blixard.model.replicated.health import BridgeLink


def _no_failure(operation: str, uuid: str) -> BlixardError | None:
    return None


def _no_guest(uuid: str) -> bool:
    return False


def _no_reason(uuid: str) -> str:
    return ""


def _always_running(uuid: str) -> DomainState:
    return DomainState.RUNNING


def _every_name(name: str) -> bool:
    return True


class Faults(msgspec.Struct, kw_only=True):
    """Fault injection callbacks, which may be replaced while the backend runs.

    Unless stated otherwise, a callback receives a domain's UUID.

    :param failure: called with the method name and the UUID (or "") at the start of each call. Also
        called at named points inside some calls: for example, ``define:commit`` lies between
        creating a domain's files and recording its definition. If the callback returns an error,
        the backend raises it.
    :param ignores_power_button: True keeps the guest running after a shutdown request.
    :param lacks_agent: True simulates a guest without a guest agent.
    :param has_bridge: receives a bridge name from the network table. False means that the host
        lacks the bridge.
    :param has_uplink: receives a network's name. False means that the network has lost its uplink.
    :param ignores_balloon: True lets the guest keep its maximum memory.
    :param keeps_disks: True makes the running guest ignore requests to unplug a disk.
    :param state_after_failed_migration: returns the guest's state on the source after a failed
        migration. RUNNING: the guest continues, as with libvirt. PAUSED: the guest stays paused, as
        if libvirtd had been killed. FAILED: the guest's process was killed.
    :param loses_checkpoints: called at each checkpoint. True discards the earlier checkpoints.
    :param live_migration_blocker: returns why the guest cannot be live-migrated, or "".
    :param runs_old_qemu: True simulates a guest that was started before the host's QEMU upgrade.
    :param qemu_upgrades: no callback, but how often the host's QEMU has been replaced.
    :param vhost_features: no callback, but the features that the NICs of all active guests use.
    :param bridge_links: no callback, but the link of each network, by name.
    :param lacks_traffic_control: True simulates a host that cannot limit the guest's network rate.
    """

    failure: Callable[[str, str], BlixardError | None] = _no_failure
    ignores_power_button: Callable[[str], bool] = _no_guest
    lacks_agent: Callable[[str], bool] = _no_guest
    has_bridge: Callable[[str], bool] = _every_name
    has_uplink: Callable[[str], bool] = _every_name
    ignores_balloon: Callable[[str], bool] = _no_guest
    keeps_disks: Callable[[str], bool] = _no_guest
    state_after_failed_migration: Callable[[str], DomainState] = _always_running
    loses_checkpoints: Callable[[str], bool] = _no_guest
    live_migration_blocker: Callable[[str], str] = _no_reason
    runs_old_qemu: Callable[[str], bool] = _no_guest
    qemu_upgrades: int = 0
    vhost_features: int = 0
    bridge_links: dict[str, BridgeLink] = {}
    lacks_traffic_control: Callable[[str], bool] = _no_guest
