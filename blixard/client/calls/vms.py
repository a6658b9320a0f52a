"""Client methods for the VM life cycle: create, update, start, stop, delete, list, wait."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import aclosing

from blixard.client.calls.base import WAIT_GRACE, Calls, present
from blixard.client.console_tail import GUEST_CONDITIONS, READ_SECONDS, TAIL_BYTES, describe_console
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.pending_change import ChangeState, PendingChange
from blixard.model.platform import PlatformWish
from blixard.model.vm import DesiredState, Power, Vm, VmSpec, WaitCondition


class VmCalls(Calls):
    """AsyncClient's methods for the VM life cycle."""

    async def build_user_data(
        self,
        name: str,
        *,
        user: str = "",
        password: str = "",
        ssh_keys: str = "",
        packages: Sequence[str] = (),
    ) -> str:
        """Return user-data that sets up a VM's default user. `ssh_keys` has one key per line."""
        request = r.BuildUserDataRequest(
            salt_source=name,
            user=user,
            password=password,
            ssh_keys=ssh_keys,
            packages=tuple(packages),
        )
        return (await self._unary(request, r.BuildUserDataReply)).user_data

    async def create_vm(
        self,
        spec: VmSpec,
        *,
        power: Power | None = None,
        tenant: str = "",
        on_node: str = "",
        given: Sequence[str] = (),
        allow_unprotected: bool = False,
    ) -> Vm:
        """Create a VM.

        If `power` is None, the daemon decides whether the VM starts. `on_node` places the VM on
        that node, which fetches the image if needed. That node becomes the VM's home node, to which
        `return_vms` migrates the VM back. The daemon fills empty fields of `spec` with defaults,
        and with presets for the guest OS (`spec.os`) and for `spec.ha`, except for the fields that
        `given` names. `Isolation.NONE` is an empty value.

        :param allow_unprotected: turn high availability on even if the VM cannot fail over.
        """
        request = r.CreateVmRequest(
            spec=spec,
            power=power,
            tenant=tenant,
            on_node=on_node,
            given=tuple(given),
            allow_unprotected=allow_unprotected,
        )
        return vm_of(await self._unary(request, r.VmReply))

    async def update_vm(
        self,
        spec: VmSpec,
        *,
        update_mask: Sequence[str] = (),
        new_tenant: str = "",
        backups_from: str = "",
        platform: PlatformWish | None = None,
        home: str = "",
        expect_revision: int = 0,
        data_lost: bool = False,
        add_labels: Mapping[str, str] | None = None,
        remove_labels: Sequence[str] = (),
        allow_unprotected: bool = False,
        first_boot_only: bool = False,
    ) -> Vm:
        """Update the fields of a VM that `update_mask` names, or all non-empty fields.

        `new_tenant` transfers the VM and its volumes to that tenant. `platform` is the CPU baseline
        to use from the next start; None keeps the baseline. `home` sets the home node, to which
        `return_vms` migrates the VM back. '*' removes the home node, and '' leaves it unchanged.

        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        :param data_lost: turn replication off even if a replica is the VM's best reachable copy.
        :param add_labels: labels to set, without changing the VM's other labels.
        :param remove_labels: the keys of labels to remove.
        :param backups_from: the former tenant whose backups and old disks follow the VM.
        :param allow_unprotected: turn high availability on even if the VM cannot fail over.
        :param first_boot_only: leave the SSH keys and the password of a booted guest unchanged.
        """
        request = r.UpdateVmRequest(
            first_boot_only=first_boot_only,
            spec=spec,
            update_mask=tuple(update_mask),
            new_tenant=new_tenant,
            backups_from=backups_from,
            platform=platform,
            home=home,
            expect_revision=expect_revision,
            data_lost=data_lost,
            add_labels=dict(add_labels or {}),
            remove_labels=tuple(remove_labels),
            allow_unprotected=allow_unprotected,
        )
        return vm_of(await self._unary(request, r.VmReply))

    async def apply_vm(
        self,
        spec: VmSpec,
        *,
        state: DesiredState | None = None,
        update_mask: Sequence[str] = (),
        dry_run: bool = False,
        force: bool = False,
        stop_timeout_seconds: int = 0,
        clone_of: str = "",
        new_name: str = "",
        on_node: str = "",
        tenant: str = "",
        new_tenant: str = "",
        backups_from: str = "",
        from_snapshot: str = "",
        expect_revision: int = 0,
        data_lost: bool = False,
        add_labels: Mapping[str, str] | None = None,
        remove_labels: Sequence[str] = (),
        selector: Mapping[str, str] | None = None,
        allow_unprotected: bool = False,
        first_boot_only: bool = False,
        create_only: bool = False,
    ) -> r.ApplyVmReply:
        """Bring a VM to the declared state by creating, updating or deleting it.

        `dry_run` only reports what would change. With `clone_of`, a new VM's disks are copied from
        the VM of that name, or from that VM's snapshot `from_snapshot`. `new_name` renames the VM.
        `on_node` places a new VM on that node. It also sets the home node of a new or existing VM.
        `new_tenant` transfers the VM to that tenant.

        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        :param data_lost: turn replication off even if a replica is the VM's best reachable copy.
        :param add_labels: labels to set, without changing the VM's other labels.
        :param remove_labels: the keys of labels to remove.
        :param backups_from: the former tenant whose backups and old disks follow the VM.
        :param selector: fail if the VM exists and has one of these labels with another value.
        :param allow_unprotected: turn high availability on even if the VM cannot fail over.
        :param first_boot_only: leave the SSH keys and the password of a booted guest unchanged.
        :param create_only: fail with ALREADY_EXISTS if the VM exists.
        """
        request = r.ApplyVmRequest(
            first_boot_only=first_boot_only,
            spec=spec,
            state=state,
            update_mask=tuple(update_mask),
            dry_run=dry_run,
            force=force,
            stop_timeout_seconds=stop_timeout_seconds,
            clone_of=clone_of,
            from_snapshot=from_snapshot,
            new_name=new_name,
            on_node=on_node,
            tenant=tenant,
            new_tenant=new_tenant,
            backups_from=backups_from,
            expect_revision=expect_revision,
            data_lost=data_lost,
            add_labels=dict(add_labels or {}),
            remove_labels=tuple(remove_labels),
            selector=dict(selector or {}),
            allow_unprotected=allow_unprotected,
            create_only=create_only,
        )
        time_limit = self._timeout + stop_timeout_seconds
        return await self._unary(request, r.ApplyVmReply, timeout_seconds=time_limit)

    async def rename_vm(self, name: str, new_name: str) -> Vm:
        """Rename a VM without interrupting its guest."""
        return vm_of(await self._unary(r.RenameVmRequest(name=name, new_name=new_name), r.VmReply))

    async def start_vm(self, name: str) -> Vm:
        """Request that a VM start. Use `wait_vm` to wait until it is running."""
        return vm_of(await self._unary(r.StartVmRequest(name=name), r.VmReply))

    async def start_vm_alone(self, name: str) -> Vm:
        """Start a VM on its own node while the cluster has no quorum.

        The call is accepted only on that node's Unix socket. Without quorum, the node cannot tell
        whether the VM already runs on another node. Running the VM twice (split brain) would
        corrupt its disks.
        """
        return vm_of(await self._unary(r.StartVmAloneRequest(name=name), r.VmReply))

    async def stop_vm(self, name: str, *, force: bool = False, timeout_seconds: int = 0) -> Vm:
        """Request a graceful shutdown of a VM. Only `force` or a timeout powers it off."""
        request = r.StopVmRequest(name=name, force=force, timeout_seconds=timeout_seconds)
        return vm_of(
            await self._unary(request, r.VmReply, timeout_seconds=self._timeout + timeout_seconds)
        )

    async def pause_vm(self, name: str) -> Vm:
        """Request that a running VM pause, keeping its memory."""
        return vm_of(await self._unary(r.PauseVmRequest(name=name), r.VmReply))

    async def resume_vm(self, name: str) -> Vm:
        """Request that a paused VM resume."""
        return vm_of(await self._unary(r.ResumeVmRequest(name=name), r.VmReply))

    async def restart_vm(self, name: str, *, force: bool = False, timeout_seconds: int = 0) -> Vm:
        """Request a restart of a VM, with a graceful shutdown unless `force` is set."""
        request = r.RestartVmRequest(name=name, force=force, timeout_seconds=timeout_seconds)
        return vm_of(
            await self._unary(request, r.VmReply, timeout_seconds=self._timeout + timeout_seconds)
        )

    async def reset_vm(self, name: str) -> Vm:
        """Request a hard reset of a running VM."""
        return vm_of(await self._unary(r.ResetVmRequest(name=name), r.VmReply))

    async def delete_vm(self, name: str, *, force: bool = False) -> Vm:
        """Delete a VM and its root disk. Deleting a running VM requires `force`."""
        return vm_of(await self._unary(r.DeleteVmRequest(name=name, force=force), r.VmReply))

    async def list_vms(
        self, *, node: str = "", labels: Mapping[str, str] | None = None, tenant: str = ""
    ) -> tuple[Vm, ...]:
        """List the VMs that match all given filters."""
        request = r.ListVmsRequest(node=node, labels=dict(labels or {}), tenant=tenant)
        return (await self._unary(request, r.ListVmsReply)).vms

    async def vm(self, name: str) -> Vm:
        """Return a VM by name.

        :raises BlixardError: NOT_FOUND.
        """
        return vm_of(await self._unary(r.GetVmStatusRequest(name=name), r.VmReply))

    async def wait_vm(
        self,
        name: str,
        conditions: Sequence[WaitCondition],
        *,
        console_text: str = "",
        timeout_seconds: float = 300.0,
    ) -> r.WaitVmReply:
        """Wait until a VM meets all `conditions`.

        :raises BlixardError: DEADLINE_EXCEEDED. After a wait for the guest, the message ends with
            the last lines of the serial console, if the caller may read them.
        """
        request = r.WaitVmRequest(
            name=name,
            conditions=tuple(conditions),
            console_text=console_text,
            timeout_seconds=timeout_seconds,
        )
        try:
            return await self._unary(
                request, r.WaitVmReply, timeout_seconds=timeout_seconds + WAIT_GRACE
            )
        except BlixardError as error:
            if error.code is Code.DEADLINE_EXCEEDED and GUEST_CONDITIONS.intersection(conditions):
                error.message += await self._console_tail(name)
            raise

    async def _console_tail(self, name: str) -> str:
        """Return the lines to append to an error; '' if the console is forbidden or unreachable."""
        request = r.ReadVmConsoleRequest(name=name, tail_bytes=TAIL_BYTES)
        try:
            async with (
                asyncio.timeout(READ_SECONDS),
                aclosing(self._stream_items(request, r.ConsoleChunk)) as chunks,
            ):
                return "\n" + describe_console(b"".join([chunk.data async for chunk in chunks]))
        except (BlixardError, TimeoutError):
            return ""

    async def wait_vm_update(
        self, vm: Vm, fields: Sequence[str] | None = None, *, timeout_seconds: float = 300.0
    ) -> Vm:
        """Wait until the node has applied an update, and return the VM.

        Changes that have to wait, such as for a restart, remain in `status.pending_changes`.
        SSH keys or a password that cannot reach the guest stay pending too, but raise the error.

        :param vm: the result of `update_vm` or `apply_vm`.
        :param fields: ignore the changes of other fields, which earlier updates have left.
        :raises BlixardError: FAILED_PRECONDITION with the node's reason; DEADLINE_EXCEEDED.
        """
        if any(change.state is ChangeState.APPLYING for change in _changes(vm, fields)):
            reply = await self.wait_vm(
                vm.spec.name, [WaitCondition.UPDATED], timeout_seconds=timeout_seconds
            )
            vm = present(reply.vm, "vm")
        if failed := [change for change in _changes(vm, fields) if change.is_failure]:
            raise failed[0].as_error(vm.spec.name)
        return vm


def _changes(vm: Vm, fields: Sequence[str] | None) -> list[PendingChange]:
    return [
        change
        for change in vm.status.pending_changes
        if fields is None or set(fields).intersection(change.fields)
    ]


def vm_of(reply: r.VmReply) -> Vm:
    """Return the VM from a reply that must contain a VM."""
    return present(reply.vm, "vm")
