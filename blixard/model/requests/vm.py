"""Requests and replies of a VM's life: create, change, start, stop, delete, list, wait."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.placement import NodeVerdict
from blixard.model.platform import PlatformWish
from blixard.model.vm import DesiredState, Power, Vm, VmSpec, WaitCondition


class CreateVmRequest(Value, frozen=True):
    """`on_node` is where the VM has to be, whether its image is there or not, and its home: it
    returns there when it was moved away. Empty: anywhere. `given` names fields of `spec` that
    count although they are empty, so that its `os` does not set them.
    """

    spec: VmSpec = VmSpec()
    power: Power | None = None
    tenant: str = ""
    on_node: str = ""
    given: tuple[str, ...] = ()


class UpdateVmRequest(Value, frozen=True):
    """`update_mask` names the spec's fields to take; empty means all that are not empty.

    `new_tenant`, where given, is whose the VM is from then on, with its volumes. `platform` is what
    it is to have from its next start on; None: as it was. `home` is the node that it returns to;
    '*': none; empty: as it was.
    """

    spec: VmSpec = VmSpec()
    update_mask: tuple[str, ...] = ()
    new_tenant: str = ""
    platform: PlatformWish | None = None
    home: str = ""


class ApplyVmRequest(Value, frozen=True):
    """As UpdateVmRequest, creating the VM where there is none. `dry_run` changes nothing.

    `clone_of` names a VM: where the VM is created, its disk is a copy of that one's. `new_name`
    renames the VM; it may have that name already. `on_node` as for CreateVmRequest: a VM that
    exists elsewhere gets its home there, and stays where it is until MigrateVm moves it; '*': it
    has none. `tenant` is that of a new VM, and one that is another's is refused; `new_tenant` moves
    a VM that is there, with its volumes, and may have it already. `from_snapshot` is the snapshot
    of `clone_of` whose disks are copied.
    """

    spec: VmSpec = VmSpec()
    update_mask: tuple[str, ...] = ()
    state: DesiredState | None = None
    dry_run: bool = False
    force: bool = False
    stop_timeout_seconds: int = 0
    clone_of: str = ""
    new_name: str = ""
    tenant: str = ""
    on_node: str = ""
    new_tenant: str = ""
    from_snapshot: str = ""


class ApplyVmReply(Value, frozen=True):
    """`before` and `after` are YAML texts of the declared part, secrets as their fingerprints.

    `warnings` as in VmReply. `nodes` are there in a dry run for a new VM: where it would go, and
    why to none of the others. So is `planned`: the VM as it would be created, without a UUID.
    """

    changed: bool = False
    before: str = ""
    after: str = ""
    actions: tuple[str, ...] = ()
    vm: Vm | None = None
    reboot_required: bool = False
    warnings: tuple[str, ...] = ()
    nodes: tuple[NodeVerdict, ...] = ()
    planned: Vm | None = None


class RenameVmRequest(Value, frozen=True):
    name: str = ""
    new_name: str = ""


class StartVmRequest(Value, frozen=True):
    name: str = ""


class StartVmAloneRequest(Value, frozen=True):
    """Starts a VM of the node that is asked while no majority is there to decide it."""

    name: str = ""


class StopVmRequest(Value, frozen=True):
    """`timeout_seconds` 0 means the node's default; `force` does not ask the guest."""

    name: str = ""
    force: bool = False
    timeout_seconds: int = 0


class PauseVmRequest(Value, frozen=True):
    name: str = ""


class ResumeVmRequest(Value, frozen=True):
    name: str = ""


class RestartVmRequest(Value, frozen=True):
    """`timeout_seconds` 0 means the node's default; `force` does not ask the guest."""

    name: str = ""
    force: bool = False
    timeout_seconds: int = 0


class ResetVmRequest(Value, frozen=True):
    name: str = ""


class DeleteVmRequest(Value, frozen=True):
    """A running VM is refused unless `force`."""

    name: str = ""
    force: bool = False


class GetVmStatusRequest(Value, frozen=True):
    name: str = ""


class ListVmsRequest(Value, frozen=True):
    """Filters: all given ones must match; empty ones match everything."""

    node: str = ""
    labels: dict[str, str] = {}
    tenant: str = ""
    page_size: int = 0
    page_token: str = ""


class ListVmsReply(Value, frozen=True):
    vms: tuple[Vm, ...] = ()
    next_page_token: str = ""


class VmReply(Value, frozen=True):
    """`warnings` say what was done all the same, and will hardly work in the guest."""

    vm: Vm | None = None
    warnings: tuple[str, ...] = ()


class WaitVmRequest(Value, frozen=True):
    """`console_text` is a literal to find in the serial log since the VM's last start."""

    name: str = ""
    conditions: tuple[WaitCondition, ...] = ()
    console_text: str = ""
    timeout_seconds: float = 0.0


class WaitVmReply(Value, frozen=True):
    vm: Vm | None = None
    console_line: str = ""
    waited_ms: int = 0
