"""Commands: what consensus replicates. Each carries its decision, ids and time of proposal.

`apply` reads no clock and draws nothing: whatever varies is in the command.
"""

from __future__ import annotations

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.base import Value
from blixard.model.disk_damage import ReportDiskDamage
from blixard.model.governing import PolicyRecord, QuotaRecord
from blixard.model.image import ImageRules, Placing
from blixard.model.member import EnrolmentRecord, MemberRecord, MemberRole
from blixard.model.operation import OperationRecord, OperationState, Progress, StepRecord
from blixard.model.placement import PlacementRules, RoomRecord
from blixard.model.platform import Platform
from blixard.model.record import ImageRecord, NodeRecord, TokenRecord, VmRecord, VmReport
from blixard.model.schedule import BeginRun, DropSchedule, EndRun, PutSchedule
from blixard.model.secret import Sealed
from blixard.model.snapshot import SnapshotRecord
from blixard.model.standby import LoseStandby, ReportStandbys
from blixard.model.stored_spec import stored, stored_spec
from blixard.model.vm import Power, PowerAction, SnapshotState, VmSpec
from blixard.model.vm_backup_commands import NoteVmBackups, VmRestored
from blixard.model.vm_recovery import (
    DeleteOldDisk,
    FinishRecovery,
    RecoverVm,
    ReportOldDisk,
    ReportSplitBrain,
)
from blixard.model.volume import VolumeRecord, VolumeReport

FEATURE_LEVEL = 13
"""The newest command level this version knows. Rules of a level never change."""
MEMBERS_LEVEL = 3
"""The command level from which the state knows who belongs to the cluster, and its own level."""
TENANTS_LEVEL = 4
"""The command level from which things belong to tenants, with quotas, and policies are kept."""
PLACING_LEVEL = 5
"""The command level from which the state says where images are to be, and what started where."""
TOKEN_NAMES_LEVEL = 5
"""The command level from which no two good tokens have the same name."""
SHARING_LEVEL = 6
"""The command level from which a node's record says whether it shares images."""
FORGETTING_LEVEL = 7
"""The command level from which tokens that ended long ago leave the state."""
CALLER_ADDRESS_LEVEL = 11
"""The command level from which the audit log says from which address a change was asked for."""
CLOCKS_LEVEL = 8
"""The command level from which a wrong clock of one member is no matter to the others: what is
forgotten follows the state's age, and the state's clock can be put right."""
IMAGE_NAMES_LEVEL = 8
"""The command level from which an image's name stands for one content as long as a VM shows it."""
SOURCE_LEVEL = 11
"""The command level from which an image's record says of which file it was made."""
MENDING_LEVEL = 8
"""The command level from which only who has a copy can have a damaged one, and the audit log tells
of copies that were damaged and mended."""
SAVED_LEVEL = 8
"""The command level from which a VM's report says that it is off with a saved memory."""
USER_DATA_LEVEL = 8
"""The command level from which the user-data of an existing VM can be replaced."""
SILENCE_LEVEL = 8
"""The command level from which a node's record says that it does not answer."""
POLICY_WORDS_LEVEL = 8
"""The command level from which policies can speak of nodes, labels and the time."""
QUIET_LEVEL = 8
"""The command level from which refusals say nothing of how many VMs others have."""
TELLING_LEVEL = 8
"""The command level from which the audit log says whose a thing is, what was made and deleted, and
to what tokens, policies and quotas changed."""
DEFAULT_QUOTA_LEVEL = 8
"""The command level from which there is a quota for tenants without one of their own."""
TAKEN_LEVEL = 8
"""The command level from which quotas count what running guests have, and not their specs alone."""
PLATFORM_LEVEL = 9
"""The command level from which VMs have a machine and a CPU that all members can give them."""
TEAMS_LEVEL = 9
"""The command level from which VMs can go to another tenant, tokens can be delegated, and the audit
log says whose tokens changed."""
AUTOSTART_LEVEL = 9
"""The command level from which a VM says whether it starts when its host has booted."""
ADDRESSES_LEVEL = 9
"""The command level from which interfaces on network nat have addresses of the cluster's own."""
MOVING_LEVEL = 9
"""The command level from which VMs move from node to node, and the state keeps operations."""
PLACEMENT_LEVEL = 10
"""The command level from which nodes have a capacity that counts, VMs say where they may go and
have a home, and nodes are cordoned and drained."""
HARDWARE_LEVEL = 11
"""The command level from which VMs say what hardware they have: blixard.model.hardware."""
CLONING_LEVEL = 11
"""The command level from which VMs are cloned while they run, from snapshots, and with volumes."""
FORWARDS_LEVEL = 11
"""The command level from which ports of a host are forwarded to interfaces on network nat."""
WITNESSES_LEVEL = 12
"""The command level from which manifests may be by BLAKE3, and an image's record says which nodes
have found its manifest to be true."""
INTEGRITY_LEVEL = 13
"""The command level from which the state records damaged disks, replicas and backups, and the
leader enforces deadlines on operations."""


class Initialise(Value, frozen=True, tag="initialise"):
    """The first command of a log. `result_window_ms`: how long results of ids are kept."""

    cluster_id: str
    result_window_ms: int


class PutNode(Value, frozen=True, tag="put_node"):
    """A node describes itself."""

    node: NodeRecord


class CreateVm(Value, frozen=True, tag="create_vm"):
    """A new VM, complete with uuid, node, image and addresses of its interfaces.

    `volumes` are those of its disks that are new. `platform` is the cluster's first, made for this
    VM; UNSET where there is one, or the VM needs none.
    """

    vm: VmRecord
    volumes: tuple[VolumeRecord, ...] = ()
    platform: Platform | UnsetType = UNSET


class ChangeVm(Value, frozen=True, tag="change_vm"):
    """A new spec, a new power order, or both, decided on `expect_revision`.

    A spec with another `disk_mib` comes with the disk's new size, `disk_bytes`; 0 keeps it.
    `volumes` are those of its disks that are new; `cdrom_sha256` is the content of its `cdrom`.
    `new_name` renames the VM; `spec` has the name that it had so far. `user_data` is new
    user-data, None for none at all; UNSET, and left out, where it stays as it is. A decision has
    it in `spec`, to be sealed by who proposes it. `tenant` is whose the VM is from now on, with its
    volumes and the images that nobody else needs: see :mod:`blixard.state.handover`. `platform` is
    the number of the one that its guest gets from its next start on, 0 for none. `home` is the node
    that it returns to from now on, '' for none. `again`: it was on before its host's boot, so that
    no limit keeps it off. `drivers_sha256` is the content of its `drivers`.
    """

    uuid: str
    expect_revision: int
    spec: VmSpec
    power: Power | None = None
    stop_force: bool = False
    stop_timeout_seconds: int = 0
    action: PowerAction | None = None
    disk_bytes: int = 0
    volumes: tuple[VolumeRecord, ...] = ()
    cdrom_sha256: str = ""
    new_name: str = ""
    user_data: Sealed | UnsetType | None = UNSET
    platform: int | UnsetType = UNSET
    tenant: str | UnsetType = UNSET
    home: str | UnsetType = UNSET
    again: bool | UnsetType = UNSET
    drivers_sha256: str | UnsetType = UNSET

    def drivers_after(self, vm: VmRecord) -> str | UnsetType:
        """The content of the VM's second drive from then on; a disc that stays is the same."""
        return vm.drivers_sha256 if self.spec.drivers == vm.spec.drivers else self.drivers_sha256


class DeleteVm(Value, frozen=True, tag="delete_vm"):
    """Orders a VM's removal: its node stops it, removes it, and says RemoveVm.

    Decided on `expect_revision`; 0 stands for any.
    """

    uuid: str
    stop_force: bool
    stop_timeout_seconds: int
    expect_revision: int = 0


class RemoveVm(Value, frozen=True, tag="remove_vm"):
    """The owning node has removed every trace of a VM that was being deleted."""

    uuid: str


class ReportVm(Value, frozen=True, tag="report_vm"):
    """The owning node says what it sees."""

    uuid: str
    report: VmReport


class PutImage(Value, frozen=True, tag="put_image"):
    """Records an image, or new metadata, a new holder or another tenant of one.

    `owner` is the tenant that had the image when this was decided, or for which it is new.
    """

    image: ImageRecord
    owner: str | UnsetType = UNSET


class DropImage(Value, frozen=True, tag="drop_image"):
    """Forgets an image; refused while a VM is built on it."""

    name: str
    version: str


class CreateToken(Value, frozen=True, tag="create_token"):
    """Admits a new API token."""

    token: TokenRecord


class RevokeToken(Value, frozen=True, tag="revoke_token"):
    """Refuses an API token from now on."""

    id: str


class SealVm(Value, frozen=True, tag="seal_vm"):
    """The owning node replaces user-data that a log of 0.1.0 holds in the clear."""

    uuid: str
    user_data: Sealed


class ReportImage(Value, frozen=True, tag="report_image"):
    """A node found its copy of a content damaged or gone, or whole again."""

    sha256: str
    node: str
    damaged: bool


class NoteGuestAccess(Value, frozen=True, tag="note_guest_access"):
    """Somebody is about to run a program in a guest, or to move a file; changes no state.

    It is in the log for the audit's sake, before it happens. `subject` names what it is about,
    as in ``command=/bin/ls`` or ``path=/etc/motd``; never an argument, an input or a content.
    """

    uuid: str
    subject: str


class CreateVmSnapshot(Value, frozen=True, tag="create_vm_snapshot"):
    """Orders a snapshot; one of that name that failed is replaced. Decided on `expect_revision`."""

    uuid: str
    expect_revision: int
    name: str
    description: str = ""


class DeleteVmSnapshot(Value, frozen=True, tag="delete_vm_snapshot"):
    """Orders a snapshot's removal. Decided on `expect_revision`."""

    uuid: str
    expect_revision: int
    name: str


class RevertVm(Value, frozen=True, tag="revert_vm"):
    """Orders a VM back to a snapshot, and what its power is then. Decided on `expect_revision`."""

    uuid: str
    expect_revision: int
    snapshot: str
    power: Power


class ReportVmSnapshot(Value, frozen=True, tag="report_vm_snapshot"):
    """The owning node says what became of a snapshot that was in the state `seen`.

    `gone`: it is removed; else `snapshot` is what it is now.
    """

    uuid: str
    seen: SnapshotState
    snapshot: SnapshotRecord
    gone: bool = False


class CreateVolume(Value, frozen=True, tag="create_volume"):
    """A new volume, complete with uuid and node."""

    volume: VolumeRecord


class ChangeVolume(Value, frozen=True, tag="change_volume"):
    """A volume's new size, decided on `expect_revision`."""

    name: str
    expect_revision: int
    size_mib: int


class DeleteVolume(Value, frozen=True, tag="delete_volume"):
    """Orders a volume's removal: its node removes the file and says RemoveVolume."""

    name: str
    expect_revision: int


class RemoveVolume(Value, frozen=True, tag="remove_volume"):
    """The owning node has removed a volume that was being deleted."""

    name: str
    uuid: str


class ReportVolume(Value, frozen=True, tag="report_volume"):
    """The owning node says what it sees of a volume."""

    name: str
    uuid: str
    report: VolumeReport


class GiveAddresses(Value, frozen=True, tag="give_addresses"):
    """The owning node says which addresses a VM's interfaces on network nat have there, by MAC.

    Decided on `expect_revision`.
    """

    uuid: str
    expect_revision: int
    addresses: dict[str, str]


class ReleaseVolumes(Value, frozen=True, tag="release_volumes"):
    """The owning node saw that neither a VM's definition nor its guest has any disk that
    `config_revision` does not name.
    """

    uuid: str
    config_revision: int


class CloneMade(Value, frozen=True, tag="clone_made"):
    """The owning node has copied the disk of a VM that is a clone."""

    uuid: str


class ImportVm(Value, frozen=True, tag="import_vm"):
    """A new VM and the image that it is built on, which came with it in an archive.

    `volumes` and `platform` are as in CreateVm.
    """

    image: ImageRecord
    vm: VmRecord
    volumes: tuple[VolumeRecord, ...] = ()
    platform: Platform | UnsetType = UNSET


class CreateEnrolment(Value, frozen=True, tag="create_enrolment"):
    """Lets hosts join by a new enrolment token."""

    enrolment: EnrolmentRecord


class RevokeEnrolment(Value, frozen=True, tag="revoke_enrolment"):
    """Lets nobody join by an enrolment token from now on."""

    id: str


class AdmitMember(Value, frozen=True, tag="admit_member"):
    """A host becomes a member, and one use of the enrolment token that it showed is gone.

    `enrolment` is the token's id, empty for the founder, which admits itself. `level` is the
    newest feature level that the host knows.
    """

    member: MemberRecord
    level: int
    enrolment: str = ""


class ChangeMember(Value, frozen=True, tag="change_member"):
    """A member's new role or address; what is None stays."""

    name: str
    role: MemberRole | None = None
    address: str | None = None


class RemoveMember(Value, frozen=True, tag="remove_member"):
    """A learner is a stranger from now on, and its number `id` is refused for ever.

    `data_lost` says that what only this node has is gone: its VMs, its volumes, and images.
    Without it a node that has any of these stays. `id` is 0 for a node that is no member any more
    since the cluster was recovered without it.
    """

    name: str
    id: int
    data_lost: bool = False


class ActivateLevel(Value, frozen=True, tag="activate_level"):
    """Commands are written in this feature level from now on: every member knows it."""

    level: int


class PutPolicy(Value, frozen=True, tag="put_policy"):
    """Keeps an operator's policies under their name, in place of what it had."""

    policy: PolicyRecord


class DropPolicy(Value, frozen=True, tag="drop_policy"):
    """Forgets the policies of a name."""

    name: str


class PutQuota(Value, frozen=True, tag="put_quota"):
    """Sets a tenant's limits."""

    quota: QuotaRecord


class DropQuota(Value, frozen=True, tag="drop_quota"):
    """Lets a tenant have as much as there is."""

    tenant: str


class PlaceImage(Value, frozen=True, tag="place_image"):
    """Says anew where an image is to be, decided while it was `before`."""

    name: str
    version: str
    before: Placing
    after: Placing


class HoldImage(Value, frozen=True, tag="hold_image"):
    """A node has a content, verified as a whole. `manifest` is its manifest's digest, or empty."""

    sha256: str
    node: str
    manifest: str = ""


class DropReplica(Value, frozen=True, tag="drop_replica"):
    """A node wants to remove its copy of a content, and does so once this is accepted.

    `confirmed` are the other nodes that have just said that theirs is whole.
    """

    sha256: str
    node: str
    confirmed: tuple[str, ...]


class SetImageRules(Value, frozen=True, tag="set_image_rules"):
    """Says anew how the cluster keeps copies of images."""

    rules: ImageRules


class NoteSilence(Value, frozen=True, tag="note_silence"):
    """The leader has not heard a node for a while, or hears it again."""

    node: str
    silent: bool


class ReportClock(Value, frozen=True, tag="report_clock"):
    """The proposing node reports whether its clock differs from that of most voters."""

    wrong: bool


class PutPlatform(Value, frozen=True, tag="put_platform"):
    """New VMs get this platform from now on. Its number follows that of the newest one."""

    platform: Platform


class BeginMigration(Value, frozen=True, tag="begin_migration"):
    """Orders the move of a VM, decided on `expect_revision`. Its node drives it from then on.

    `forced` is True where something was overridden that is only inadvisable; else UNSET.
    """

    operation: OperationRecord
    expect_revision: int
    forced: bool | UnsetType = UNSET


class AdvanceOperation(Value, frozen=True, tag="advance_operation"):
    """A node that takes part says how far an operation is that was in the state `seen`.

    With COMPLETING the permit moves: the VM is the target's from then on. `arrived`, where it is
    said, is as in the record. `turn` is the operation's when that was decided. `sends`: the source
    is about to send the guest, and what was decided before, and is still on its way, is void.
    """

    id: str
    seen: OperationState
    state: OperationState
    message: str = ""
    progress: Progress | None = None
    arrived: bool | None = None
    turn: int | UnsetType = UNSET
    sends: bool = False


class CancelOperation(Value, frozen=True, tag="cancel_operation"):
    """Orders the end of an operation, and everything to stay as it was before."""

    id: str


class ResolveOperation(Value, frozen=True, tag="resolve_operation"):
    """A person's word that the host of a VM on its way is off, for good or until it starts anew:
    the target's copy may go on.
    """

    id: str


class ExpireOperation(Value, frozen=True, tag="expire_operation"):
    """The leader found that a migration missed a deadline in the state `seen` and in `turn`.

    `cancelled`: it was the deadline for confirming a cancel, so the migration has not failed.
    """

    id: str
    seen: OperationState
    turn: int
    reason: str
    cancelled: bool = False


class TidyOperation(Value, frozen=True, tag="tidy_operation"):
    """A node has removed what an operation that is over had left there."""

    id: str
    node: str


class SetPlacementRules(Value, frozen=True, tag="set_placement_rules"):
    """Says anew how full nodes may be, and which of them gets a VM."""

    rules: PlacementRules


class ReportRoom(Value, frozen=True, tag="report_room"):
    """A node says how much of its disk is free."""

    room: RoomRecord


class CordonNode(Value, frozen=True, tag="cordon_node"):
    """A node takes no new VMs from now on, and starts none."""

    node: str
    reason: str = ""


class UncordonNode(Value, frozen=True, tag="uncordon_node"):
    """A node takes VMs again. A drain of it that is under way ends."""

    node: str


class BeginPlan(Value, frozen=True, tag="begin_plan"):
    """Begins an operation with several VMs; a drain cordons its node with that.

    It is refused where another one is under way. The leader drives it. `uncordon`: its target takes
    VMs from then on, so that nobody else moves one there between the two.
    """

    operation: OperationRecord
    uncordon: bool = False


class AdvancePlan(Value, frozen=True, tag="advance_plan"):
    """The leader says how far an operation with several VMs is, decided on its `turn`.

    `steps` are those that changed, by their place; who comes last has the next one. With a step
    that shuts its VM down or starts it, and is RUNNING from now on, the VM is ordered so: its guest
    has `stop_timeout_seconds` for that.
    """

    id: str
    state: OperationState
    turn: int
    steps: dict[int, StepRecord] = {}
    message: str = ""
    stop_timeout_seconds: int = 0


Body = (
    Initialise
    | PutNode
    | CreateVm
    | ChangeVm
    | DeleteVm
    | RemoveVm
    | ReportVm
    | PutImage
    | DropImage
    | CreateToken
    | RevokeToken
    | SealVm
    | ReportImage
    | NoteGuestAccess
    | CreateVmSnapshot
    | DeleteVmSnapshot
    | RevertVm
    | ReportVmSnapshot
    | CreateVolume
    | ChangeVolume
    | DeleteVolume
    | RemoveVolume
    | ReportVolume
    | ReleaseVolumes
    | CloneMade
    | ImportVm
    | NoteVmBackups
    | VmRestored
    | CreateEnrolment
    | RevokeEnrolment
    | AdmitMember
    | ChangeMember
    | RemoveMember
    | ActivateLevel
    | PutPolicy
    | DropPolicy
    | PutQuota
    | DropQuota
    | PutSchedule
    | DropSchedule
    | BeginRun
    | EndRun
    | PlaceImage
    | HoldImage
    | DropReplica
    | SetImageRules
    | NoteSilence
    | ReportClock
    | PutPlatform
    | GiveAddresses
    | BeginMigration
    | AdvanceOperation
    | CancelOperation
    | ResolveOperation
    | ExpireOperation
    | TidyOperation
    | SetPlacementRules
    | ReportRoom
    | CordonNode
    | UncordonNode
    | BeginPlan
    | AdvancePlan
    | ReportStandbys
    | LoseStandby
    | RecoverVm
    | FinishRecovery
    | ReportOldDisk
    | DeleteOldDisk
    | ReportSplitBrain
    | ReportDiskDamage
)


class Command(Value, frozen=True):
    """One entry of the log.

    `at_ms` is the proposer's clock (Unix ms), `proposer` the node, `principal` the caller as
    Principal.describe() names it. `request_id` is empty for commands of the daemon itself;
    otherwise `digest` binds it to one request. `method` is the call's ``Service/Method`` and
    `caller` the name that the caller gave itself, both for the audit log alone.

    `age_ms` is how old the state is now, and `seen_age_ms` how old the one was on which this was
    decided. Members of an older level do not know these, nor the caller's `address`.
    """

    level: int
    at_ms: int
    proposer: str
    body: Body
    principal: str = ""
    request_id: str = ""
    digest: str = ""
    memo: bytes = b""
    caller: str = ""
    method: str = ""
    age_ms: int | UnsetType = UNSET
    seen_age_ms: int | UnsetType = UNSET
    address: str | UnsetType = UNSET


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Command)


def encode(command: Command) -> bytes:
    """The log's form of a command (msgpack)."""
    body = command.body
    if isinstance(body, CreateVm | ImportVm):
        command = replace(command, body=replace(body, vm=stored(body.vm)))
    elif isinstance(body, ChangeVm):
        command = replace(command, body=replace(body, spec=stored_spec(body.spec)))
    return _encoder.encode(command)


def decode(data: bytes) -> Command:
    """The command in a log entry.

    :raises msgspec.DecodeError: for bytes that no version up to this one wrote.
    """
    return _decoder.decode(data)
