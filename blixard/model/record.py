"""The records of the replicated state: what apply writes and snapshots hold."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.disk_damage import DiskDamageRecord
from blixard.model.errors import Code
from blixard.model.host_cpu import HostCpu, HostOffer
from blixard.model.image import ImageFormat, Placing, SourceFile
from blixard.model.secret import Sealed
from blixard.model.snapshot import RevertOrder, SnapshotRecord
from blixard.model.standby import StandbyRecord
from blixard.model.tenant import named
from blixard.model.vm import BUILT_IN_NETWORKS, Power, PowerAction, VmSpec, VmState
from blixard.model.vm_recovery import RecoveryRecord

LAUNCHES_FORGOTTEN_MS = 14 * 86_400_000


class VmReport(Value, frozen=True):
    """What the owning node reports of a VM.

    `power_generation` is the newest power order carried out (or given up on, then `state` is
    FAILED and `message` says why). `boot_revision` is the config revision that the running
    guest was started from, 0 when it is off. `console_offset` is the length in bytes that the
    serial log had when the guest was last started. `agent_connected` is left out (UNSET) where
    no guest agent is, so that reports of older versions keep their bytes; so are `vcpus` and
    `memory_mib`, what the running guest has, where that is not known. `saved` is True where it is
    off and its next start goes on with a memory that was saved; else UNSET, as it is everywhere
    before SAVED_LEVEL.

    `machine` is the running guest's machine type, with its version, and `platform` the one that it
    was started with; UNSET where that is not known or there is none, and before PLATFORM_LEVEL.
    """

    state: VmState = VmState.CREATING
    message: str = ""
    addresses: tuple[str, ...] = ()
    power_generation: int = 0
    boot_revision: int = 0
    console_offset: int = 0
    agent_connected: bool | UnsetType = UNSET
    vcpus: int | UnsetType = UNSET
    memory_mib: int | UnsetType = UNSET
    saved: bool | UnsetType = UNSET
    machine: str | UnsetType = UNSET
    platform: int | UnsetType = UNSET


class Cloning(Value, frozen=True):
    """How a clone is made that takes more than a copy of one file which nobody writes.

    `snapshot` is the one of its source whose disks it gets; '' for the disks as they are.
    `volumes`: the name of each of its own that is a copy -> the name of the source's.
    """

    snapshot: str = ""
    volumes: dict[str, str] = {}


class Restoring(Value, frozen=True):
    """That a VM's files come from a `backup` in a `store`: they wait on its node under `id`.

    `revision` is that of the VM whose place it takes; 0 for a new one. `volumes` are the UUIDs of
    those that it had and that are replaced. `host_is_off` is True if that VM is on another node,
    whose host an operator says is off; else UNSET, as it is before INTEGRITY_LEVEL.
    """

    id: str
    store: str
    backup: str
    revision: int = 0
    volumes: tuple[str, ...] = ()
    host_is_off: bool | UnsetType = UNSET


class VmRecord(Value, frozen=True):
    """A VM: its complete spec, the decisions taken for it, and the last report.

    `revision` counts every change of the record by a caller; `config_revision` those that the
    definition of its domain shows; `power_generation` the orders that concern its power. An order
    is carried out once: a guest that powers itself off afterwards stays off. A restart is two
    orders, off and then on, so that a crash in between does not begin it anew.

    `action` says more of an order to run. It is UNSET, not None, where there is nothing to say:
    what is unset is left out of a snapshot, whose bytes for an older log stay as they were.

    `reboot_revision` is the newest config revision that a guest takes up by a start alone; UNSET
    where that is `config_revision` itself.

    `revert` says what the action REVERT goes back to; of an older order it means nothing. Like a
    restart that is two orders: the second one begins when the domain bears a note of it.

    `cdrom_sha256` is the content in the CD-ROM drive. `detaching` names volumes that were taken
    out of the spec and that the guest may still hold; nobody else gets them until its node says
    that it does not. Both are UNSET where there is nothing to say, as is `drivers_sha256`, the
    content in the second drive.

    The user-data is in `sealed_user_data`, and `spec.user_data` is empty. Only logs of 0.1.0
    have it in the spec; its node seals it at the next start. Left out where there is none
    (UNSET), so that states without secrets keep the bytes, and the digest, that they had.

    `clone_of` is the UUID of the VM whose disk this one gets a copy of; UNSET once it has it.
    So is `cloning`, which says more of it, and is UNSET before CLONING_LEVEL. `restoring` is
    UNSET unless it comes from a backup, and does not have its files yet.

    `platform` is the number of the one that its guest gets at a start; UNSET where that has the CPU
    of its host, and whatever machine type the host's QEMU prefers when it is defined.

    `epoch` counts how often the permit to run it has moved to another node; UNSET where it never
    has. `moving` is the operation that has the VM: until that is over, its node's worker does
    nothing to it. `home` is the node that it was put on by name, and returns to; UNSET where any
    node will do.

    `standbys` are its copies on other nodes; UNSET where there are none. `recovery` is the last
    time that it started from one; UNSET where it never has.

    `disk_damage` lists the disks that failed their check; UNSET for none and before level 13.
    """

    name: str
    uuid: str
    spec: VmSpec
    node: str
    image: str
    image_sha256: str
    image_format: ImageFormat
    disk_bytes: int
    power: Power = Power.STOPPED
    power_generation: int = 0
    stop_force: bool = False
    stop_timeout_seconds: int = 0
    deleting: bool = False
    revision: int = 1
    config_revision: int = 1
    created_at_ms: int = 0
    report: VmReport = VmReport()
    since_ms: int = 0
    sealed_user_data: Sealed | UnsetType = UNSET
    action: PowerAction | UnsetType = UNSET
    reboot_revision: int | UnsetType = UNSET
    snapshots: tuple[SnapshotRecord, ...] | UnsetType = UNSET
    revert: RevertOrder | UnsetType = UNSET
    cdrom_sha256: str | UnsetType = UNSET
    detaching: tuple[str, ...] | UnsetType = UNSET
    clone_of: str | UnsetType = UNSET
    cloning: Cloning | UnsetType = UNSET
    tenant: str | UnsetType = UNSET
    platform: int | UnsetType = UNSET
    epoch: int | UnsetType = UNSET
    moving: str | UnsetType = UNSET
    home: str | UnsetType = UNSET
    drivers_sha256: str | UnsetType = UNSET
    restoring: Restoring | UnsetType = UNSET
    standbys: tuple[StandbyRecord, ...] | UnsetType = UNSET
    recovery: RecoveryRecord | UnsetType = UNSET
    disk_damage: tuple[DiskDamageRecord, ...] | UnsetType = UNSET

    @property
    def owner(self) -> str:
        """The tenant that it belongs to."""
        return named(self.tenant)

    @property
    def permit_epoch(self) -> int:
        """The epoch of the permit that its node has."""
        return 0 if isinstance(self.epoch, UnsetType) else self.epoch

    @property
    def state(self) -> VmState:
        """The state callers see: the report's, but for orders not yet carried out."""
        if self.deleting:
            return VmState.DELETING
        if self.moving is not UNSET and self.report.state is VmState.RUNNING:
            return VmState.MIGRATING
        if self.report.state is VmState.CREATING or self.settled:
            return self.report.state
        if self.power is Power.PAUSED:
            return self.report.state  # it runs until it is paused
        return VmState.STARTING if self.power is Power.RUNNING else VmState.STOPPING

    @property
    def user_data_fingerprint(self) -> str:
        """What stands for its user-data (hex); empty where there is none.

        It is "unsealed" for what came from a log of 0.1.0 and was not sealed by its node yet.
        """
        if self.sealed_user_data is not UNSET:
            return self.sealed_user_data.fingerprint
        return "unsealed" if self.spec.user_data else ""

    @property
    def settled(self) -> bool:
        """Whether the newest power order was carried out or given up."""
        return self.report.power_generation >= self.power_generation

    @property
    def reboot_required(self) -> bool:
        """Whether the running guest was started before a change that needs a start."""
        return 0 < self.report.boot_revision < self.needs_boot_of

    @property
    def needs_boot_of(self) -> int:
        """The config revision that a guest must have been started from to be up to date."""
        needed = self.reboot_revision
        return self.config_revision if isinstance(needed, UnsetType) else needed

    @property
    def kept_snapshots(self) -> tuple[SnapshotRecord, ...]:
        """The snapshots, oldest first."""
        return () if isinstance(self.snapshots, UnsetType) else self.snapshots

    @property
    def kept_standbys(self) -> tuple[StandbyRecord, ...]:
        """Its copies on other nodes, those that are not whole yet among them."""
        return () if isinstance(self.standbys, UnsetType) else self.standbys

    def standby_on(self, node: str) -> StandbyRecord | None:
        """Its copy on that node."""
        return next((one for one in self.kept_standbys if one.node == node), None)

    @property
    def has_copy(self) -> bool:
        """Whether another node could start it."""
        return any(one.is_whole and one.node != self.node for one in self.kept_standbys)

    @property
    def is_recovered(self) -> bool:
        """Whether it came to its node by a recovery."""
        return self.recovery is not UNSET and self.recovery.epoch == self.permit_epoch

    @property
    def recovering(self) -> bool:
        """Whether its node has yet to make its disks of the copy that it keeps."""
        return self.recovery is not UNSET and self.standby_on(self.node) is not None

    @property
    def rest(self) -> str:
        """What stays the same as long as its guest is off and nobody changes it; else ''."""
        if self.state not in {VmState.STOPPED, VmState.FAILED} or self.moving is not UNSET:
            return ""
        return f"{self.revision}.{self.since_ms}"

    @property
    def images(self) -> tuple[tuple[str, str], ...]:
        """The images that it needs, each as ``NAME:VERSION`` and SHA-256: the one that it was made
        from, the discs in its CD-ROM drives, and those in the drives that its snapshots hold.
        """
        found = [(self.image, self.image_sha256)]
        if not isinstance(self.cdrom_sha256, UnsetType):
            found.append((self.spec.cdrom, self.cdrom_sha256))
        if not isinstance(self.drivers_sha256, UnsetType):
            found.append((self.spec.drivers, self.drivers_sha256))
        for one in self.kept_snapshots:
            if not isinstance(one.disc, UnsetType) and not isinstance(one.disc_sha256, UnsetType):
                found.append((one.disc, one.disc_sha256))
            if not isinstance(one.drivers, UnsetType):
                found.append(one.drivers)
        return tuple(found)

    @property
    def reverting_to(self) -> RevertOrder | None:
        """The revert that was ordered and not carried out yet."""
        if self.action is not PowerAction.REVERT or self.settled:
            return None
        return None if isinstance(self.revert, UnsetType) else self.revert


class ImageRecord(Value, frozen=True):
    """An image: (name, version) bound for ever to `sha256`; metadata may change.

    `damaged` names those of the `holders` whose copy is damaged or gone; left out (UNSET) where
    there is none, so that states without damage keep the bytes that they had. `manifest` is the
    digest of its manifest, UNSET until a holder has said it, and never to change; `placing` says
    where it is to be, UNSET where nobody asked for anything. `source` is UNSET where the image is
    the file that was imported, and no other hash of it is known. `witnesses` are the first nodes
    that said of their own copy that `manifest` is its manifest: see `state.witnesses`.
    """

    name: str
    version: str
    sha256: str
    format: ImageFormat
    size_bytes: int
    virtual_size_bytes: int
    metadata: dict[str, str] = {}
    holders: tuple[str, ...] = ()
    created_at_ms: int = 0
    damaged: tuple[str, ...] | UnsetType = UNSET
    tenant: str | UnsetType = UNSET
    manifest: str | UnsetType = UNSET
    placing: Placing | UnsetType = UNSET
    source: SourceFile | UnsetType = UNSET
    # The 15th field: with one more, MessagePack would begin every record with another byte.
    witnesses: tuple[str, ...] | UnsetType = UNSET

    @property
    def owner(self) -> str:
        """The tenant that it belongs to."""
        return named(self.tenant)

    @property
    def made_of(self) -> SourceFile:
        """The file that it was imported from."""
        return SourceFile(sha256=self.sha256) if self.source is UNSET else self.source

    @property
    def placed(self) -> Placing:
        """Where it is to be."""
        return Placing() if self.placing is UNSET else self.placing

    @property
    def sources(self) -> tuple[str, ...]:
        """The nodes that have a whole copy."""
        return tuple(node for node in self.holders if node not in self.damaged_on)

    @property
    def damaged_on(self) -> tuple[str, ...]:
        """The nodes whose copy is damaged or gone."""
        return () if self.damaged is UNSET else self.damaged

    @property
    def key(self) -> str:
        """``NAME:VERSION``, the record's key."""
        return f"{self.name}:{self.version}"


class LaunchRecord(Value, frozen=True):
    """That guests were started on a node from an image of some name, whatever its version.

    `count` are those since the last pause of `LAUNCHES_FORGOTTEN_MS` or more.
    """

    image: str
    node: str
    count: int
    last_ms: int

    @property
    def key(self) -> str:
        """``NAME@NODE``, the record's key."""
        return f"{self.image}@{self.node}"


class NodeRecord(Value, frozen=True):
    """A node: what it is and what it offers.

    `networks` are those of its configuration, sorted; UNSET, and left out, where it has none.
    `level` is the newest feature level that it knows; UNSET in records of versions before 3.
    `image_sharing` is False where the node neither gives nor fetches images; else UNSET.
    `silent_since_ms` is when the leader noted that it does not answer, UNSET while it does.
    `offer` is what it can give its guests; UNSET where it does not know, and before PLATFORM_LEVEL.
    `nat_subnet` is the IPv4 network of its VMs on nat, `mtus` the largest packet of each of its
    `networks` whose bridge was there when the node started; UNSET before ADDRESSES_LEVEL.
    """

    name: str
    version: str = ""
    cpus: int = 0
    memory_mib: int = 0
    accelerator: str = ""
    hypervisor: str = ""
    address: str = ""
    labels: dict[str, str] = {}
    networks: tuple[str, ...] | UnsetType = UNSET
    level: int | UnsetType = UNSET
    image_sharing: bool | UnsetType = UNSET
    silent_since_ms: int | UnsetType = UNSET
    offer: HostOffer | UnsetType = UNSET
    nat_subnet: str | UnsetType = UNSET
    mtus: dict[str, int] | UnsetType = UNSET

    # One field more, and msgspec writes all records in other bytes: older states would not keep
    # theirs. What is new about a node goes into a struct that is here.

    @property
    def machines(self) -> tuple[str, ...]:
        """The machine types with a version that its guests can have; none where it did not say."""
        return self.offer.machines if self.offer else ()

    @property
    def cpu(self) -> HostCpu | None:
        """The CPU that its guests can have; None where it did not say."""
        return self.offer.cpu if self.offer else None

    @property
    def shares_images(self) -> bool:
        """Whether it gives images to other nodes and fetches from them."""
        return self.image_sharing is not False

    @property
    def all_networks(self) -> tuple[str, ...]:
        """What an interface can be on here: the built-in networks first."""
        return BUILT_IN_NETWORKS + (() if self.networks is UNSET else self.networks)


class TokenRecord(Value, frozen=True):
    """An API token: the SHA-256 (hex) of its secret, never the secret.

    `expires_at_ms` is 0 for never; of a revoked one, from feature level 7 on, it is when that was.
    `tenants`, sorted, are those that it may act for; UNSET for all. `delegated` is True where its
    role counts for their tokens and their part of the audit log too; else UNSET.
    """

    id: str
    name: str
    role: Role
    secret_sha256: str
    created_at_ms: int
    expires_at_ms: int = 0
    revoked: bool = False
    tenants: tuple[str, ...] | UnsetType = UNSET
    delegated: bool | UnsetType = UNSET


class Outcome(Value, frozen=True):
    """What applying a command came to. `code` None means that it was carried out.

    `key` names the record concerned; `memo` is what the proposer attached to the command so
    that a repeated request is answered as the first one was.
    """

    code: Code | None = None
    message: str = ""
    field: str = ""
    key: str = ""
    memo: bytes = b""


class ResultRecord(Value, frozen=True):
    """The outcome of a request id, kept for the result window. `digest` is of the request.

    `age_ms` is how old the state was then; UNSET from before that was counted.
    """

    request_id: str
    digest: str
    at_ms: int
    outcome: Outcome
    age_ms: int | UnsetType = UNSET
