"""A VM's life: create, change, start, stop, delete, list, wait."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from blixard.client.calls.base import WAIT_GRACE, Calls, present
from blixard.model import requests as r
from blixard.model.platform import PlatformWish
from blixard.model.vm import DesiredState, Power, Vm, VmSpec, WaitCondition


class VmCalls(Calls):
    """A group of AsyncClient's calls."""

    async def create_vm(
        self,
        spec: VmSpec,
        *,
        power: Power | None = None,
        tenant: str = "",
        on_node: str = "",
        given: Sequence[str] = (),
    ) -> Vm:
        """Create a VM; `power` None leaves it to the daemon whether it starts.

        `on_node` is where it has to be, and returns to when it was moved away: its image is fetched
        there. `given` names fields that count although they are empty, whatever `spec.os` says.
        """
        request = r.CreateVmRequest(
            spec=spec, power=power, tenant=tenant, on_node=on_node, given=tuple(given)
        )
        return vm_of(await self._ask(request, r.VmReply))

    async def update_vm(
        self,
        spec: VmSpec,
        *,
        update_mask: Sequence[str] = (),
        new_tenant: str = "",
        platform: PlatformWish | None = None,
        home: str = "",
    ) -> Vm:
        """Change the fields of a VM that `update_mask` names, or all that are not empty.

        `new_tenant` is the tenant that it moves to, with its volumes. `platform` is what it is to
        have from its next start on; None: as it was. `home` is the node that it returns to when it
        was moved away; '*': none; empty: as it was.
        """
        request = r.UpdateVmRequest(
            spec=spec,
            update_mask=tuple(update_mask),
            new_tenant=new_tenant,
            platform=platform,
            home=home,
        )
        return vm_of(await self._ask(request, r.VmReply))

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
        from_snapshot: str = "",
    ) -> r.ApplyVmReply:
        """Make a VM be as declared; `dry_run` only says what that would change.

        `clone_of` names the VM whose disk is copied where this one is created, `new_name` what
        it is to be called from now on, `on_node` the node that a new one has to be on and any
        returns to, `new_tenant` the tenant that it moves to. `from_snapshot` is one of `clone_of`.
        """
        request = r.ApplyVmRequest(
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
        )
        within = self._timeout + stop_timeout_seconds
        return await self._ask(request, r.ApplyVmReply, within=within)

    async def rename_vm(self, name: str, new_name: str) -> Vm:
        """Give a VM another name; a guest that runs is not disturbed."""
        return vm_of(await self._ask(r.RenameVmRequest(name=name, new_name=new_name), r.VmReply))

    async def start_vm(self, name: str) -> Vm:
        """Ask for a VM to run; `wait_vm` tells when it does."""
        return vm_of(await self._ask(r.StartVmRequest(name=name), r.VmReply))

    async def start_vm_alone(self, name: str) -> Vm:
        """Start a VM on the node that is asked, which has it, while no majority can decide that.

        By its Unix socket alone. Another copy of the VM may run elsewhere: two ruin its disks.
        """
        return vm_of(await self._ask(r.StartVmAloneRequest(name=name), r.VmReply))

    async def stop_vm(self, name: str, *, force: bool = False, timeout_seconds: int = 0) -> Vm:
        """Ask for a VM to stop: the guest is asked first, unless `force`."""
        request = r.StopVmRequest(name=name, force=force, timeout_seconds=timeout_seconds)
        return vm_of(await self._ask(request, r.VmReply, within=self._timeout + timeout_seconds))

    async def pause_vm(self, name: str) -> Vm:
        """Ask for a running guest to be halted; it keeps its memory."""
        return vm_of(await self._ask(r.PauseVmRequest(name=name), r.VmReply))

    async def resume_vm(self, name: str) -> Vm:
        """Ask for a paused guest to go on."""
        return vm_of(await self._ask(r.ResumeVmRequest(name=name), r.VmReply))

    async def restart_vm(self, name: str, *, force: bool = False, timeout_seconds: int = 0) -> Vm:
        """Ask for a VM to stop and start: the guest is asked first, unless `force`."""
        request = r.RestartVmRequest(name=name, force=force, timeout_seconds=timeout_seconds)
        return vm_of(await self._ask(request, r.VmReply, within=self._timeout + timeout_seconds))

    async def reset_vm(self, name: str) -> Vm:
        """Ask for the reset button of a running VM to be pressed."""
        return vm_of(await self._ask(r.ResetVmRequest(name=name), r.VmReply))

    async def delete_vm(self, name: str, *, force: bool = False) -> Vm:
        """Delete a VM and its root disk; one that runs is refused unless `force`."""
        return vm_of(await self._ask(r.DeleteVmRequest(name=name, force=force), r.VmReply))

    async def list_vms(
        self, *, node: str = "", labels: Mapping[str, str] | None = None, tenant: str = ""
    ) -> tuple[Vm, ...]:
        """The VMs that match every filter given."""
        request = r.ListVmsRequest(node=node, labels=dict(labels or {}), tenant=tenant)
        return (await self._ask(request, r.ListVmsReply)).vms

    async def vm(self, name: str) -> Vm:
        """One VM. :raises BlixardError: NOT_FOUND."""
        return vm_of(await self._ask(r.GetVmStatusRequest(name=name), r.VmReply))

    async def wait_vm(
        self,
        name: str,
        conditions: Sequence[WaitCondition],
        *,
        console_text: str = "",
        timeout_seconds: float = 300.0,
    ) -> r.WaitVmReply:
        """Wait until every condition holds. :raises BlixardError: DEADLINE_EXCEEDED."""
        request = r.WaitVmRequest(
            name=name,
            conditions=tuple(conditions),
            console_text=console_text,
            timeout_seconds=timeout_seconds,
        )
        return await self._ask(request, r.WaitVmReply, within=timeout_seconds + WAIT_GRACE)


def vm_of(reply: r.VmReply) -> Vm:
    """The VM of a reply that always has one."""
    return present(reply.vm, "vm")
