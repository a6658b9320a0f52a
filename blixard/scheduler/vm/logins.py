"""Plans what new user-data means for a guest that has had its first boot. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.pending_change import FIRST_BOOT_ONLY_OPTION
from blixard.model.replicated.logins import LoginChange
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.vm.logins import after_change


class UserDataDifference(NamedTuple):
    """How the requested user-data differs from a VM's: in its logins, and in anything else."""

    logins: LoginChange
    has_first_boot_data: bool


CompareUserData = Callable[[VmRecord], UserDataDifference]
"""Compares a request's user-data with a VM's, which the planner cannot decrypt."""


class LoginPlan(NamedTuple):
    """The part of the command, and the warnings."""

    change: LoginChange | UnsetType = UNSET
    warnings: tuple[str, ...] = ()


def needs_comparison(vm: VmRecord, fingerprint: str, *, first_boot_only: bool) -> bool:
    """Return whether a request for the user-data with that fingerprint can affect the logins."""
    switches = vm.logins is not UNSET and vm.logins.first_boot_only != first_boot_only
    return vm.has_booted and (switches or fingerprint != vm.user_data_fingerprint)


def plan_logins(
    state: ClusterState, vm: VmRecord, difference: UserDataDifference, *, first_boot_only: bool
) -> LoginPlan:
    """Plan the change of a booted guest's logins.

    :raises BlixardError: if the guest would lose all its keys, or not all nodes can change keys.
    """
    change = replace(difference.logins, first_boot_only=first_boot_only)
    after = after_change(vm, change)
    if after.pending and after.applied.keys and not after.stored.keys:
        raise _refusal(
            f"the new user-data has no SSH key, so {vm.name} would lose all keys that Blixard has "
            f"supplied: give the keys that are to stay, or leave the guest as it is with "
            f"{FIRST_BOOT_ONLY_OPTION}"
        )
    if after.pending and not upgrade_is_finished(state):
        raise _refusal(
            "the SSH keys and the password of a booted guest can be changed only after all nodes "
            "have been upgraded"
        )
    has_news = change.before != change.after or after.pending != vm.pending_logins
    warning = (
        f"{vm.name} has already booted, so only the SSH keys and the password of its existing "
        "users can change. To apply the rest of the new user-data, run 'cloud-init clean' in the "
        f"guest, and then 'blixard vm restart {vm.name}'. That replaces the SSH host keys and "
        "repeats runcmd"
    )
    # The first change is recorded in any case, because it can lose the names of the guest's users.
    is_needed = (has_news or vm.logins is UNSET) and upgrade_is_finished(state)
    return LoginPlan(
        change if is_needed else UNSET,
        (warning,) if difference.has_first_boot_data and not first_boot_only else (),
    )


def _refusal(message: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, message, field="spec.user_data")
