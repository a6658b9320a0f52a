"""Implements ListVmBackups."""

from __future__ import annotations

from contextlib import aclosing

from blixard.backups.catalog import (
    BackupListing,
    backups_in_batches,
    damage_warnings,
    start_second,
    with_verdicts,
)
from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.vm_backup import VmBackup, oldest_first
from blixard.scheduler.backup import choice
from blixard.services.backup.access import (
    VmBackupKey,
    authorization_key,
    authorize_backups,
    backup_denials,
    check_local_node,
    resolve_backups,
)
from blixard.services.backup.lock_release import release_warnings, with_releases
from blixard.services.base.context import CallContext
from blixard.services.base.pages import SortKey, decode_page_token, encode_page_token, paginate
from blixard.services.views.backup_operations import listed_backup


async def list_vm_backups(
    ctx: CallContext, request: r.ListVmBackupsRequest
) -> r.ListVmBackupsReply:
    """List the backups that the caller is allowed to see.

    If policies hide some backups, a warning says how many.
    """
    selection, token = _Selection(ctx, request), ""
    if request.name:  # the best backup depends on all backups of the VM
        selection.add(await resolve_backups(ctx, request.store, request.name))
    else:
        token = await _select_page(ctx, request, selection)
    selection.authorize_if_empty()
    state, warnings = ctx.node_ctx.state, selection.warnings()
    allowed = sorted(selection.allowed, key=_age)
    backups = await with_verdicts(ctx.node_ctx.backups, allowed, store=request.store, state=state)
    vm = state.vm(request.name)
    source = vm if vm and request.tenant in {"", vm.owner} else None
    candidates = choice.candidates_for_replacement(
        oldest_first(backups) if request.name else (), state.cluster_id, source, None
    )
    best = choice.best_backup(candidates)
    best_id = "" if best is None or choice.needs_explicit_id(best) else best.id
    # A playbook restores `best_backup` by ID, so that restore cannot explain the choice.
    if best and best_id != candidates[-1].id and not candidates[-1].damage:
        warnings.append(choice.explain_choice(best, candidates))
    if request.name:
        backups, token = paginate(backups, request, _age)
        warnings = [] if request.page_token else warnings
    backups = await with_releases(ctx.node_ctx, backups)
    return r.ListVmBackupsReply(
        backups=tuple(listed_backup(state, backup) for backup in backups),
        next_page_token=token,
        warnings=(*warnings, *damage_warnings(backups), *release_warnings(backups)),
        cluster_id=state.cluster_id,
        default_backup=best_id if candidates[-1:] == [best] else "",
        best_backup=best_id,
    )


class _Selection:
    """Sorts backups into those that the caller may see, and those that only cause a warning."""

    def __init__(self, ctx: CallContext, request: r.ListVmBackupsRequest) -> None:
        self._ctx, self._tenant = ctx, request.tenant
        self._denials: dict[VmBackupKey, BlixardError | None] = {}
        self._hidden: list[VmBackup] = []
        self._unreadable: list[tuple[SortKey, str]] = []
        self.allowed: list[VmBackup] = []

    def add(self, listing: BackupListing, after: SortKey = ("", 0, "")) -> None:
        tenants = self._ctx.call.principal.tenants
        for backup in listing.backups:
            is_visible = not tenants or backup.tenant in tenants
            if is_visible and self._tenant in {"", backup.tenant} and _position(backup) > after:
                if (key := authorization_key(backup)) not in self._denials:
                    self._denials[key] = backup_denials(self._ctx, [backup]).get(key)
                (self.allowed if self._denials[key] is None else self._hidden).append(backup)
        # The tenant of an unreadable backup is unknown.
        for label, problem in () if tenants else listing.unreadable.items():
            if (position := (start_second(label.id), 0, label.id)) > after:
                warning = f"backup {label.id} of {label.name} cannot be restored: {problem}"
                self._unreadable.append((position, warning))

    def truncate(self, count: int) -> None:
        """Keep the first allowed backups, and the warnings about the backups before their last."""
        self.allowed = sorted(self.allowed, key=_position)[:count]
        last = _position(self.allowed[-1])
        self._hidden = [backup for backup in self._hidden if _position(backup) <= last]
        self._unreadable = [entry for entry in self._unreadable if entry[0] <= last]

    def authorize_if_empty(self) -> None:
        if not self.allowed:
            for denial in filter(None, self._denials.values()):
                raise denial
            authorize_backups(self._ctx, ())

    def warnings(self) -> list[str]:
        warnings, hidden = [warning for _, warning in self._unreadable], len(self._hidden)
        if hidden:
            warnings.append(
                f"{hidden} of {hidden + len(self.allowed)} backups are not listed, because "
                "policies deny access"
            )
        return warnings


async def _select_page(
    ctx: CallContext, request: r.ListVmBackupsRequest, selection: _Selection
) -> str:
    """Read only as many manifests as the page needs, and return the token of the next page."""
    check_local_node(ctx)
    after: SortKey = ("", 0, "")
    if request.page_token:
        _, at_ms, last_id = decode_page_token(request.page_token, "page_token")
        after = (start_second(last_id), at_ms, last_id)
    async with aclosing(backups_in_batches(ctx.node_ctx.backups, request.store, after[0])) as found:
        async for listing in found:
            selection.add(listing, after)
            if 0 < request.page_size < len(selection.allowed):
                selection.truncate(request.page_size)
                return encode_page_token(_age(selection.allowed[-1]))
    return ""


def _age(backup: VmBackup) -> SortKey:
    return "", backup.created_at_ms, backup.id


def _position(backup: VmBackup) -> SortKey:
    """Order the pages by the start of the backups, which the names of the manifests tell."""
    return start_second(backup.id), backup.created_at_ms, backup.id
