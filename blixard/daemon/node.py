"""Assembles a node without its listeners: state, images, VM loops and request pipeline."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

import msgspec
import structlog

from blixard import __version__
from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import spawn
from blixard.config.settings import Settings
from blixard.consensus.fatal import exit_process
from blixard.consensus.ports import Consensus
from blixard.consensus.raft.alone import Alone
from blixard.consensus.raft.membership import Membership
from blixard.consensus.raft.ports import Network
from blixard.daemon.backup.schedules import schedule_loop, update_schedules
from blixard.daemon.backup.stores import backup_stores, start_scrubs, update_backup_stores
from blixard.daemon.cluster.engines import make_engine
from blixard.daemon.cluster.leader_loops import Part
from blixard.daemon.cluster.registration import Presence
from blixard.daemon.cluster.timekeeping import clocks_of, unix_ms
from blixard.daemon.cluster.upgrade_secrets import seal_old_secrets
from blixard.daemon.host import facts as host
from blixard.daemon.host.node_report import describe
from blixard.daemon.host.systemd import notify
from blixard.daemon.images.setup import make_fetcher, make_scrub, make_store
from blixard.daemon.stubs import (
    NoImages,
    NoStandbyWays,
    NoTunnels,
    Stays,
    Unseen,
    no_answer,
    no_others,
    nobody,
    not_located,
)
from blixard.daemon.telemetry.audit_writer import AuditWriter
from blixard.daemon.telemetry.audited_state import audited, open_trail
from blixard.daemon.telemetry.consensus_metrics import MeteredConsensus
from blixard.daemon.telemetry.gauges import (
    update_gauges,
    update_host,
    update_standbys,
    update_standing,
)
from blixard.daemon.vm.guest_access import GuestAccess
from blixard.daemon.vm.loops import VmWork
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.contract.tunnels import Tunnels
from blixard.hypervisor.host.layout import Layout
from blixard.hypervisor.host.permit_files import PermitFiles
from blixard.images.ports import ImageMover
from blixard.model import command as c
from blixard.model.base import Value
from blixard.model.record import Outcome, VmRecord
from blixard.model.requests import TransportStatusReply
from blixard.model.secret import user_data_of
from blixard.observability.metrics import Metrics
from blixard.reconcile.backup.schedule_loop import ScheduleLoop
from blixard.reconcile.cluster.member_loop import MemberPorts
from blixard.reconcile.images.loop import ImageLoop
from blixard.reconcile.images.replicas import CopyPorts, ImageCopies
from blixard.reconcile.ports import Ports
from blixard.reconcile.replication.ports import StandbyPorts, StandbyWays
from blixard.reconcile.volume_files import VolumeFiles
from blixard.replication.store import StandbyStore
from blixard.security.audit.trail import Trail
from blixard.security.issuing import Issuer
from blixard.security.node_identity import NodeIdentity
from blixard.security.rates import Rates
from blixard.security.secretbox import SecretBox, open_box
from blixard.services.base.context import Ask, Certificates, Core, Moves
from blixard.services.base.image_health import ImageHealth
from blixard.services.images.orphan_sweep import Arrivals
from blixard.services.images.replicas import whole_on
from blixard.services.pipeline import Pipeline
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

MIB = 1024**2
ADMISSION_SECONDS = 10.0
STOPPING = "stopping"


def end_on_defect(error: BaseException) -> None:
    """Exit after an unexpected exception in a background task, so that the unit restarts.

    Guests are not affected. A daemon that continued without the task would fail silently.
    """
    _log.critical("a background part failed on a defect", exc_info=error)
    exit_process(f"a background part failed: {error!r}")


async def _look_back(address: str, sha256: str) -> str:
    from blixard.daemon.joining.ways import why_not_reached  # noqa: PLC0415 - rarely needed

    return await why_not_reached(address, sha256)


class Node:
    """The components of a node. Call `recover`, `pipeline` and `run`, in this order.

    `reason` is why the node does not serve yet, or ''; /ready and the service manager show it.

    If the node has peers, set these attributes before calling `pipeline`: `image_mover` (fetches
    images from peers), `tunnels` (carries migrations), `ask` (calls another node) and `locate` (see
    `blixard.services.base.context.Core`).

    :param now_ms: Unix time in milliseconds.
    :param on_failure: called on an unexpected exception in a background task.
    :param moves: joins or leaves a cluster; None if the node cannot.
    :param network: the peer network; None if there are no peers.
    :param membership: the log's membership; None to use the engine's.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        now_ms: Callable[[], int] = unix_ms,
        on_failure: Callable[[BaseException], None] = end_on_defect,
        moves: Moves | None = None,
        network: Network | None = None,
        membership: Membership | None = None,
    ) -> None:
        self.settings = settings
        self._moves = moves or Stays()
        self.reason = "starting"
        self.metrics = Metrics(version=__version__, node=settings.node.name)
        self._data = Path(settings.node.data_dir)
        self._layout = Layout(self._data)
        self.clocks = clocks_of(settings, now_ms, lambda: self.state)
        self.on_failure = on_failure
        kept = settings.audit.keep_mb * MIB or None
        self._audit = Trail(self._data / "audit", keep_bytes=kept)
        self._audit_writer = AuditWriter(self._audit, on_failure=on_failure)
        self._machine = audited(self._audit)
        self.engine = make_engine(
            settings,
            self._machine,
            network or Alone(),
            name_of=self._name_of,
            before_snapshot=self._audit.complete,
        )
        self.consensus: Consensus = MeteredConsensus(self.engine, self.metrics)
        self._presence = Presence(
            settings,
            self.engine,
            self.consensus,
            state=lambda: self._machine.state,
            propose=self._propose,
            on_failure=on_failure,
        )
        self.images = make_store(settings, lambda: self._machine.state.level)
        self.fetcher = make_fetcher(settings, self.images)
        self.image_mover: ImageMover = NoImages()
        self.tunnels: Tunnels = NoTunnels()
        self.standby_ways: StandbyWays = NoStandbyWays()
        self._image_health = ImageHealth(
            settings.node.name, self.images, lambda: self._machine.state, self._propose
        )
        self.ask: Ask = no_answer
        self.locate: Callable[[int, str], None] = not_located
        self.strays: Callable[[], Mapping[int, str]] = dict
        self.copies = ImageCopies(self._copy_ports())
        self._arrivals: Arrivals | None = None
        self._images: ImageLoop | None = None
        self._schedules: ScheduleLoop | None = None
        self._backups = backup_stores(settings, lambda: self.state.cluster_id, on_failure)
        self._tasks: list[asyncio.Task[None]] = []
        self._secrets: SecretBox | None = None
        self._guests = GuestAccess(lambda: self.reason)
        self._membership = membership or self.engine
        self._part: Part | None = None

    @property
    def state(self) -> ClusterState:
        """The latest applied state."""
        return self._machine.state

    @property
    def identity(self) -> NodeIdentity:
        """This node's identity, available after `recover`."""
        log = self.engine.identity
        return NodeIdentity(
            cluster_id=log.cluster_id, name=self.settings.node.name, number=log.node_id
        )

    @property
    def reason(self) -> str:
        """The reason why the node does not serve, or ''."""
        return self._reason

    @reason.setter
    def reason(self, reason: str) -> None:
        self._reason = reason
        notify(f"STATUS={reason or 'serving'}")

    def wait_for(self, reason: str) -> None:
        """Report what startup is waiting for."""
        self.reason = reason

    def _name_of(self, number: int) -> str:
        member = self._machine.state.member_of(number)
        return self.settings.node.name if member is None else member.name

    async def recover(self, connect: Callable[[], Awaitable[None]] = nobody) -> None:
        """Recover the state. A node without state bootstraps a cluster or has just joined one.

        :param connect: opens the listeners to other members once the log's identity is known.
        :raises BlixardError: with a message for the operator.
        """
        self.reason = "recovering the state"
        await in_thread(partial(open_trail, self._audit))
        await self.consensus.start()
        self._audit_writer.start()
        await connect()
        await self._presence.begin(self.wait_for)

    async def pipeline(
        self,
        ca_sha256: str,
        certificates: Certificates | None = None,
        transports: Callable[[], TransportStatusReply] = no_others,
    ) -> Pipeline:
        """Open the image store, remove crash leftovers from it, and build the request pipeline.

        :param certificates: the node's certificates; None if it has none.
        :param transports: passed to `Core`.
        :raises BlixardError: for example if the key for the state's secrets is missing.
        """
        needed = await in_thread(self.state.secret_keys)  # scans all VMs
        self._secrets = await in_thread(partial(open_box, self._data / "pki", needed=needed))
        await seal_old_secrets(
            self.state.vms_on(self.settings.node.name),
            self._secrets,
            propose=self._propose,
            snapshot=self.consensus.snapshot,
        )
        await self.images.open()
        limits = self.settings.limits
        pipeline = Pipeline(
            self._core(ca_sha256, certificates or Unseen(), self._secrets, transports),
            metrics=self.metrics,
            readiness=lambda: self.reason or self.engine.trouble,
            decides=lambda: self._part is not None and self.reason != STOPPING,
            before_metrics=partial(self._measure, certificates or Unseen()),
            user_name=host.user_name,
            rates=Rates(limits.calls_per_second, limits.calls_at_once),
        )
        self._schedules = schedule_loop(self.settings, pipeline, self._propose, self.on_failure)
        await pipeline.arrivals.sweep()
        self._arrivals = pipeline.arrivals
        return pipeline

    async def run(self, backend: Backend, address: str, *, member_address: str = "") -> None:
        """Register the node and start the VM and cluster loops.

        :param backend: an open backend, which `close` closes.
        :param address: the address of this node's gRPC listener for clients.
        :param member_address: this node's peer address; '' if there are no peers.
        """
        self._guests.backend = backend
        record = await describe(self.settings, backend, address)
        await self._presence.describe(record)
        self._update_gauges()  # count only migrations that end from now on
        ports = self._ports(backend)
        work = self._guests.work = VmWork(
            self.settings,
            ports,
            standbys=StandbyPorts(
                vms=ports,
                ways=self.standby_ways,
                now_ms=self.clocks.now_ms,
                sent=self.metrics.standbys.sent,
                scrub_interval_seconds=self.settings.images.scrub_interval_hours * 3600,
                scrub_bytes_per_second=self.settings.images.scrub_rate_mib << 20,
                scrubbed=self.metrics.standbys.scrubbed_bytes.inc,
                found_damage=self.metrics.standbys.damage_found.inc,
            ),
            images=self.images,
            tunnels=self.tunnels,
            ask=self._ask,
            on_failure=self.on_failure,
        )
        work.start()
        scrub = make_scrub(self.settings, self.images, self.metrics, self._image_health.follow)
        self._tasks.append(spawn(scrub.run(), name="scrub", on_failure=self.on_failure))
        assert self._arrivals is not None, "pipeline() comes before run()"
        self._images = ImageLoop(
            self._copy_ports(),
            self.copies,
            self.consensus.watch,
            sweep=self._arrivals.sweep,
            on_failure=self.on_failure,
        )
        self._images.start()
        assert self._schedules is not None, "pipeline() comes before run()"
        self._schedules.start()
        self._tasks += start_scrubs(
            self.settings, self._backups, self.clocks.now_ms, self.on_failure
        )
        if member_address:
            self.take_part(member_address)
            await self._admitted()
        self.reason = ""

    def take_part(self, member_address: str) -> None:
        """Start the cluster loops. Idempotent; may be called once `pipeline` has returned.

        The node can become leader before its hypervisor is up, and the cluster must not wait for
        that.

        :param member_address: as in `run`.
        """
        if self._part is None:
            ports = self._member_ports(self._membership, member_address)
            self._part = Part(
                ports, self.ask, self.clocks, self.settings, on_failure=self.on_failure
            )
            self._part.start()

    def moved(self, address: str) -> None:
        """Record this node's new peer address."""
        if self._part is not None:
            self._part.members.moved(address)

    def met_stray(self) -> None:
        """Wake the member loop because a member was seen at a new address; see `strays`."""
        if self._part is not None:
            self._part.members.look()

    async def _admitted(self) -> None:
        """Wait until the bootstrapping node is in the members table, so that hosts can join.

        The wait is limited because a node with a full disk must still serve requests.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(ADMISSION_SECONDS):
                async for _ in self.consensus.watch():
                    if self.state.members:
                        return

    async def close(self) -> None:
        """Stop all components, even if one fails. Work in progress finishes; guests keep
        running."""
        self.reason = STOPPING
        async with AsyncExitStack() as stack:
            stack.push_async_callback(self._audit_writer.close)
            stack.push_async_callback(self.consensus.stop)
            stack.push_async_callback(self._backups.close)
            stack.push_async_callback(self._end_tasks)
            stack.push_async_callback(self._presence.close)
            guests = self._guests
            for part in (guests.backend, guests.work, self._images, self._part, self._schedules):
                if part is not None:
                    stack.push_async_callback(part.close)

    async def _end_tasks(self) -> None:
        for task in self._tasks:
            task.cancel()
            await asyncio.wait({task})

    def _user_data(self, record: VmRecord) -> str:
        """Return a VM's decrypted user-data. :raises BlixardError: FAILED_PRECONDITION."""
        assert self._secrets is not None, "pipeline() comes before run()"
        sealed = record.sealed_user_data
        if sealed is msgspec.UNSET:
            return record.spec.user_data
        return self._secrets.open(sealed, user_data_of(record.uuid))

    async def _propose(self, body: c.Body) -> Outcome:
        state = self._machine.state
        level = state.level if state.cluster_id else c.FEATURE_LEVEL
        age_ms, seen_age_ms = self.clocks.ages(state, level)
        command = c.Command(
            level=level,
            at_ms=self.clocks.now_ms(),
            proposer=self.settings.node.name,
            body=body,
            principal="local blixardd",
            age_ms=age_ms,
            seen_age_ms=seen_age_ms,
        )
        outcome = await self.consensus.propose(c.encode(command))
        assert isinstance(outcome, Outcome)
        return outcome

    def _ports(self, backend: Backend) -> Ports:
        return Ports(
            node=self.settings.node.name,
            state=lambda: self._machine.state,
            watch=self.consensus.watch,
            read_index=self.consensus.read_index,
            propose=self._propose,
            files=self._layout.vm,
            images=self.copies,
            user_data=self._user_data,
            backend=backend,
            volumes=VolumeFiles(backend, self._layout.volume),
            permits=self._permits(),
            standbys=StandbyStore(self._layout, backend, self.images.path),
        )

    def _permits(self) -> PermitFiles:
        log = self.engine.identity
        return PermitFiles(
            Path(self.settings.node.run_dir),
            self._data,
            boot=host.boot_id(),
            issuer=f"{log.cluster_id}.{log.incarnation} {self.settings.node.name}",
        )

    def _copy_ports(self) -> CopyPorts:
        return CopyPorts(
            node=self.settings.node.name,
            images=self.images,
            mover=lambda: self.image_mover,
            state=lambda: self._machine.state,
            propose=self._propose,
            confirm=self._confirm,
        )

    async def _confirm(self, sha256: str, nodes: tuple[str, ...]) -> tuple[str, ...]:
        return await whole_on(self.ask, sha256, nodes)

    def _member_ports(self, membership: Membership, address: str) -> MemberPorts:
        return MemberPorts(
            node=self.settings.node.name,
            address=address,
            state=lambda: self._machine.state,
            watch=self.consensus.watch,
            read_index=self.consensus.read_index,
            propose=self._propose,
            membership=membership,
            strays=self.strays,
        )

    def _core(
        self,
        ca_sha256: str,
        certificates: Certificates,
        secrets: SecretBox,
        transports: Callable[[], TransportStatusReply],
    ) -> Core:
        return Core(
            node=self.settings.node.name,
            version=__version__,
            consensus=self.consensus,
            membership=self._membership,
            machine=self._machine,
            images=self.images,
            fetcher=self.fetcher,
            files=self._layout,
            import_dirs=tuple(Path(path) for path in self.settings.images.import_dirs),
            stop_timeout_seconds=self.settings.vm.stop_timeout_seconds,
            ca_sha256=ca_sha256,
            secrets=secrets,
            issuer=Issuer(self._data / "pki"),
            incarnation=self.engine.identity.incarnation,
            audit=self._audit,
            now_ms=self.clocks.now_ms,
            clocks=self.clocks,
            random=os.urandom,
            console=self._guests.console,
            image_health=self._image_health,
            guests=self._guests.ready_backend,
            display=self._guests.display,
            export_disk=self._guests.export_disk,
            adopting=self._guests.ready_backend,
            moves=self._moves,
            start_alone=self._guests.start_alone,
            look_back=_look_back,
            certificates=certificates,
            transports=transports,
            copies=self.copies,
            mover=lambda: self.image_mover,
            ask=self._ask,
            locate=self.locate,
            why_not_live=self._guests.why_not_live,
            end_guest=self._guests.end_guest,
            admit_guest=self._guests.admit,
            backups=self._backups,
            checkpoints=self._guests.ready_backend,
        )

    async def _ask(self, node: str, request: Value) -> Value:
        return await self.ask(node, request)

    async def _measure(self, certificates: Certificates) -> None:
        await update_host(self.metrics, self.images, certificates)
        await update_schedules(self.metrics, self.state, self.clocks.now_ms())
        self._update_gauges()
        update_backup_stores(self.metrics, self._backups)
        update_standbys(self.metrics, self.state, self.settings.node.name, self.clocks.now_ms())
        update_standing(self.metrics, self.state, self._membership.standing(), self.clocks)

    def _update_gauges(self) -> None:
        update_gauges(
            self.metrics,
            self._machine.state,
            applied_index=self.consensus.applied_index,
            here=self.settings.node.name,
        )
