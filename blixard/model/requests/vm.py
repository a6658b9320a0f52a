"""Requests and replies for the VM life cycle: create, update, start, stop, delete, list, wait."""

from __future__ import annotations

from msgspec import field

from blixard.model.base import Value
from blixard.model.placement import NodeVerdict
from blixard.model.platform import PlatformWish
from blixard.model.vm import DesiredState, Power, Vm, VmSpec, WaitCondition


class CreateVmRequest(Value, frozen=True):
    """Creates a VM.

    `on_node` places the VM on that node, whether or not the node has the image; empty means any
    node. That node becomes the VM's home node, to which the VM returns after being migrated away.

    `given` names the fields of `spec` that the caller left empty on purpose. The defaults for
    `spec.os` and `spec.ha` do not apply to these fields. `allow_unprotected` turns high
    availability on even if the VM cannot fail over, for lack of room or of a safe pool.
    """

    spec: VmSpec = VmSpec()
    power: Power | None = None
    tenant: str = ""
    on_node: str = ""
    given: tuple[str, ...] = ()
    allow_unprotected: bool = False


class UpdateVmRequest(Value, frozen=True):
    """`update_mask` names the fields of `spec` to apply; empty applies all non-empty fields.

    `new_tenant` transfers the VM and its volumes to that tenant. `platform` is the CPU baseline to
    use from the next start; None keeps the baseline. `home` is the new home node; '*' clears the
    setting, and an empty value leaves it unchanged. `data_lost` turns replication off even if a
    replica is the VM's best reachable copy.

    `add_labels` sets labels and `remove_labels` removes keys, without changing the other labels.
    `backups_from` gives that tenant's backups and old disks of the VM to the VM's (new) tenant.
    """

    spec: VmSpec = VmSpec()
    update_mask: tuple[str, ...] = ()
    new_tenant: str = ""
    platform: PlatformWish | None = None
    home: str = ""
    expect_revision: int = 0
    data_lost: bool = False
    add_labels: dict[str, str] = field(default_factory=dict)
    remove_labels: tuple[str, ...] = ()
    backups_from: str = ""
    allow_unprotected: bool = False
    first_boot_only: bool = False


class ApplyVmRequest(Value, frozen=True):
    """Like UpdateVmRequest, but creates the VM if it does not exist. `dry_run` changes nothing.

    If the VM is created, its disks are copied from the VM `clone_of`, or from that VM's snapshot
    `from_snapshot`. `new_name` renames the VM; it is not an error if the VM already has that name.

    `on_node` places a new VM on that node, and makes it the VM's home node. For an existing VM on
    another node, `on_node` only sets the home node. The VM stays on its current node until
    MigrateVm migrates it. With `on_node` '*', the VM no longer has a home node.

    `tenant` is the owner of a new VM; the request is rejected if the VM exists and belongs to
    another tenant. `new_tenant` transfers an existing VM and its volumes; it is not an error if
    that tenant already owns the VM.

    The request is rejected if the VM exists and has a key of `selector` with another value.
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
    expect_revision: int = 0
    data_lost: bool = False
    add_labels: dict[str, str] = field(default_factory=dict)
    remove_labels: tuple[str, ...] = ()
    selector: dict[str, str] = field(default_factory=dict)
    backups_from: str = ""
    allow_unprotected: bool = False
    first_boot_only: bool = False
    create_only: bool = False
    expect_uuid: str = ""


class ApplyVmReply(Value, frozen=True):
    """`before` and `after` are the declared fields as YAML, with secrets shown as fingerprints.

    `warnings` are as in VmReply. In a dry run for a new VM, `nodes` shows the chosen node and why
    the others were not chosen, and `planned` is the VM that would be created, without a UUID.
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
    restart_fields: tuple[str, ...] = ()


class RenameVmRequest(Value, frozen=True):
    name: str = ""
    new_name: str = ""


class StartVmRequest(Value, frozen=True):
    name: str = ""
    expect_uuid: str = ""


class StartVmAloneRequest(Value, frozen=True):
    """Starts a VM on the node that receives the request, while the cluster has no quorum."""

    name: str = ""


class StopVmRequest(Value, frozen=True):
    """The guest is powered off after `timeout_seconds` (0: never), or at once with `force`."""

    name: str = ""
    force: bool = False
    timeout_seconds: int = 0
    expect_uuid: str = ""


class PauseVmRequest(Value, frozen=True):
    name: str = ""
    expect_uuid: str = ""


class ResumeVmRequest(Value, frozen=True):
    name: str = ""
    expect_uuid: str = ""


class RestartVmRequest(Value, frozen=True):
    """The guest is powered off after `timeout_seconds` (0: never), or at once with `force`."""

    name: str = ""
    force: bool = False
    timeout_seconds: int = 0
    expect_uuid: str = ""


class ResetVmRequest(Value, frozen=True):
    name: str = ""


class DeleteVmRequest(Value, frozen=True):
    """Deleting a running VM requires `force`."""

    name: str = ""
    force: bool = False
    expect_uuid: str = ""


class GetVmStatusRequest(Value, frozen=True):
    """`with_ssh_keys` adds `ssh_keys` to the reply, for which the node parses the user-data."""

    name: str = ""
    with_ssh_keys: bool = False


class SshKey(Value, frozen=True):
    """A public key in a VM's user-data. `user` is '' for the image's default user.

    `fingerprint` is what ``ssh-keygen -l`` prints, such as ``SHA256:...``.
    """

    user: str = ""
    fingerprint: str = ""
    comment: str = ""


class ListVmsRequest(Value, frozen=True):
    """A VM must match all given filters. An empty filter matches every VM."""

    node: str = ""
    labels: dict[str, str] = {}
    tenant: str = ""
    page_size: int = 0
    page_token: str = ""


class ListVmsReply(Value, frozen=True):
    vms: tuple[Vm, ...] = ()
    next_page_token: str = ""


class VmReply(Value, frozen=True):
    """`warnings` describe settings that were applied, but are unlikely to work in the guest.

    `ssh_keys` are only in the reply to GetVmStatus with `with_ssh_keys`.
    """

    vm: Vm | None = None
    warnings: tuple[str, ...] = ()
    ssh_keys: tuple[SshKey, ...] = ()


class WaitVmRequest(Value, frozen=True):
    """`console_text` is a literal to find in the serial log since the VM's last start."""

    name: str = ""
    conditions: tuple[WaitCondition, ...] = ()
    console_text: str = ""
    timeout_seconds: float = 0.0

    @property
    def reads_console(self) -> bool:
        """Whether the wait reads the serial log, which is on the VM's node."""
        return bool(self.console_text) or WaitCondition.CLOUD_INIT in self.conditions


class WaitVmReply(Value, frozen=True):
    vm: Vm | None = None
    console_line: str = ""
    waited_ms: int = 0


class BuildUserDataRequest(Value, frozen=True):
    """The image's default user. `salt_source`, normally the VM's name, salts the password."""

    salt_source: str = ""
    user: str = ""
    password: str = ""
    ssh_keys: str = ""
    packages: tuple[str, ...] = ()


class BuildUserDataReply(Value, frozen=True):
    user_data: str = ""


class ListAllowedActionsRequest(Value, frozen=True):
    name: str = ""


class ListAllowedActionsReply(Value, frozen=True):
    """The methods, as ``Service/Method``, that the caller may call on the VM.

    `denied` has the reason for each other method.
    """

    allowed: tuple[str, ...] = ()
    denied: dict[str, str] = {}
