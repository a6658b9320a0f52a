"""Compares the user-data of a request with that of a booted VM, for the planner."""

from __future__ import annotations

from functools import cache

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.aiokit.pacing import compute
from blixard.cloud_init import logins
from blixard.model.replicated.logins import Accounts, LoginChange
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.secret import Sealed, user_data_of
from blixard.scheduler.plan import current_name
from blixard.scheduler.vm.logins import UserDataDifference, needs_comparison
from blixard.scheduler.vm.update import DesiredVm
from blixard.services.base.node_context import NodeContext


async def with_comparison(node_ctx: NodeContext, desired: DesiredVm) -> DesiredVm:
    """Return the request with its `compare_user_data`.

    Parsing can take long, so the result for the VM's current user-data is computed in advance.
    """
    if "user_data" not in desired.given:
        return desired
    secrets = node_ctx.secrets

    @cache
    def compare(
        uuid: str, stored: Sealed | UnsetType, plain: str, known: Accounts | None
    ) -> UserDataDifference:
        old = logins.read(plain if stored is UNSET else secrets.open(stored, user_data_of(uuid)))
        new, accounts = logins.read(desired.spec.user_data), known or old.accounts
        before, after = (each.digests(accounts, secrets.fingerprint) for each in (old, new))
        differs = old.first_boot_data(accounts) != new.first_boot_data(accounts)
        return UserDataDifference(LoginChange(accounts, before, after), differs)

    def compare_with(vm: VmRecord) -> UserDataDifference:
        known = vm.logins.accounts if vm.logins else None
        return compare(vm.uuid, vm.sealed_user_data, vm.spec.user_data, known)

    vm = node_ctx.state.vm(current_name(node_ctx.state, desired))
    if vm and needs_comparison(vm, desired.user_data, first_boot_only=desired.first_boot_only):
        await compute(compare_with, vm)
    return replace(desired, compare_user_data=compare_with)
