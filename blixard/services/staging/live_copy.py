"""Begins the live copy of a restored or imported VM."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from msgspec.structs import replace

from blixard.hypervisor.host import nvram_tpm
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.replicated import commands as c
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.records import Outcome, Restoring
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.generated_values import generate_uuid
from blixard.services.staging.restore_journal import Journal
from blixard.services.staging.restore_staging import run_file_io, stage_restore
from blixard.state.backup.live_copies import as_replaced
from blixard.state.backup.restores import replaced_vm
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import is_shared
from blixard.state.vm.disk_damage import known_damage


class LiveCopyStart:
    """Records a VM of this node whose disks are still at a source.

    :param parameters: tell the source of the status's kind what to read.
    """

    def __init__(
        self, ctx: CallContext, status: LiveCopyStatus, parameters: Mapping[str, str]
    ) -> None:
        self._ctx, self._status, self._parameters = ctx, status, dict(parameters)
        self.id = generate_uuid(ctx.node_ctx.random)
        self.may_be_committed = False

    def command(self, state: ClusterState, body: c.ImportVm) -> c.ImportVm:
        """Return the command with a live copy of the root disk and of the command's volumes."""
        restoring = body.vm.restoring or Restoring(id="", store="", backup="")
        old, is_takeover = replaced_vm(state, body), restoring.host_is_off is True
        if old and old.has_copy and (is_takeover or known_damage(old)):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the disks of VM {old.name} are unusable, and a live restore would discard its "
                "replica before the backup has proved readable: use an ordinary restore, or see "
                f"'blixard vm recovery-points {old.name}' for a failover to the replica",
                field="live",
            )
        replaced = as_replaced(state, old, restoring.volumes) if old and not is_takeover else None
        pools = [body.vm.location.pool, *(volume.location.pool for volume in body.volumes)]
        self._check_local(state, pools, "write to", "choose a local pool and move the disks later")
        if replaced is not None:
            pools = [replaced.pool, *(volume.location.pool for volume in replaced.volumes)]
            self._check_local(state, pools, "replace a disk in", "choose a new name")
        copy = LiveCopy(
            id=self.id,
            status=self._status,
            parameters=self._parameters,
            volumes=tuple(volume.name for volume in body.volumes),
            replaced=replaced,
            is_takeover=is_takeover,
        )
        restoring = replace(restoring, id=self.id, in_pools=True)
        return replace(body, vm=replace(body.vm, restoring=restoring, live_copy=copy))

    async def commit(
        self,
        decide: Callable[[ClusterState], c.ImportVm],
        *,
        boot_state: BootState | None = None,
        memo: bytes = b"",
    ) -> Outcome:
        """Stage the VM's boot state, and commit the `command` for the result of `decide`."""
        ctx = self._ctx
        secure_boot = decide(ctx.node_ctx.state).vm.spec.secure_boot

        def decision(state: ClusterState) -> Decision:
            return Decision(body=self.command(state, decide(state)), memo=memo)

        async with stage_restore(ctx.node_ctx, self.id, Journal(self.id), lambda: True) as stage:
            staged, boot_state = stage.staging.files, boot_state or BootState()
            await run_file_io(partial(nvram_tpm.write, staged, boot_state, secure_boot=secure_boot))
            try:
                outcome = await stage.commit(partial(ctx.commit, decision))
            finally:
                self.may_be_committed = stage.may_be_committed
        assert outcome is not None, "a live copy always proposes a command"
        return outcome

    def _check_local(self, state: ClusterState, pools: list[str], action: str, remedy: str) -> None:
        if shared := next((pool for pool in pools if is_shared(state, pool)), ""):
            kind = self._status.kind
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"a live {kind} cannot {action} the shared pool {shared}: {remedy}, or use an "
                f"ordinary {kind}",
                field="pool",
            )
