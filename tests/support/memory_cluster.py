"""An in-memory cluster behind the real transports, for client and CLI tests."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import msgspec

from blixard.hypervisor.contract.agent import GuestCommand
from blixard.hypervisor.fake.agent import FakeAgents
from blixard.hypervisor.fake.console import Shell
from blixard.hypervisor.fake.display import RfbServer
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Node, Role, Token
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.image import Image, ImageFormat, ImportPhase
from blixard.model.placement import ANY_NODE, NodeVerdict, Verdict
from blixard.model.vm import (
    Power,
    SnapshotState,
    Vm,
    VmSnapshot,
    VmSpec,
    VmState,
    VmStatus,
    WaitCondition,
)
from blixard.security.principal import Principal
from blixard.services.base.call import Call
from blixard.services.guest.agent import copy_item, exec_item
from blixard.state.cluster import ClusterState
from blixard.state.nodes.state_backup import pack
from tests.support.memory_images import MemoryImageCopies
from tests.support.memory_membership import MemoryMembership
from tests.support.memory_operations import MemoryOperations
from tests.support.memory_volumes import MemoryVolumes

ADMIN = Principal(kind="unix", name="root", role=Role.ADMIN)
BOOT_LOG = b"Booting Linux\r\nlogin: "


class MemoryCluster:
    """A Dispatcher. Each call first raises the next `scripted` error. `calls` records all calls."""

    def __init__(self) -> None:
        self.vms: dict[str, Vm] = {}
        self.images: dict[tuple[str, str], Image] = {}
        self.extents: list[tuple[int, bytes]] = []
        self.damaged: dict[str, str] = {}
        self.volumes = MemoryVolumes()
        self.copies = MemoryImageCopies(self.images)
        self.membership = MemoryMembership()
        self.operations = MemoryOperations(self.vms)
        self.nodes = self.operations.nodes
        self.backup = pack(ClusterState(cluster_id="c0ffee"))
        self.archive: list[r.VmArchivePart] = []
        self.received = b""
        self.foreign: tuple[ForeignDomain, ...] = ()
        self.tokens: dict[str, r.CreateTokenRequest] = {}
        self._revoked: list[Token] = []
        self.platform = r.PlatformReply()
        self.placement = r.PlacementRulesReply()
        self.scripted: list[BlixardError] = []
        self.calls: list[Call] = []
        self.bearer = "blx_000000000000_" + "A" * 43
        self.healthy = True
        self.log = BOOT_LOG
        self.typed = b""
        self.moves_to = ""
        self.guests = FakeAgents(lambda name: self._vm(name).spec.name)
        self.hold = asyncio.Event()  # never set, so waiters block until they are cancelled
        self.held = asyncio.Event()  # set when something waits for `hold`
        self.cancelled = asyncio.Event()

    async def unary(self, call: Call) -> Value:
        self._received(call)
        if call.method.name == "CopyToVm":
            return await self._copy_to(call)
        if call.method.name == "ImportVm":
            return await self._import_vm(call)
        if call.body is not None:
            return await self._upload(call)
        return await self._handlers()[call.method.name](call.request)

    async def stream(self, call: Call) -> AsyncIterator[Value]:
        self._received(call)
        if call.method.name == "ExecInVm":
            command = GuestCommand(argv=call.request.command, stdin=call.request.stdin)
            async for output in self.guests.run_in_guest(call.request.name, command):
                yield exec_item(output)
        elif call.method.name == "CopyFromVm":
            directory = call.request.directory.rstrip("/.")
            read = self.guests.read_directory if directory else self.guests.read_from_guest
            async for part in read(call.request.name, directory or call.request.path):
                yield copy_item(part)
        elif call.method.name == "OpenVmConsole":
            async for chunk in self._typed_console(call):
                yield chunk
        elif call.method.name == "OpenVmDisplay":
            async for shown in self._display(call):
                yield shown
        elif call.method.name == "ReadVmConsole":
            async for chunk in self._console(call.request):
                yield chunk
        elif call.method.name == "ExportVmImage":
            for zeros, data in self.extents:
                yield r.ImageExtent(zeros=zeros, data=data)
        elif call.method.name == "AdoptVm":
            yield r.AdoptProgress(done_bytes=1, total_bytes=2)
            spec = msgspec.structs.replace(call.request.spec, image="tiny-debian:1")
            made = await self._create(r.CreateVmRequest(spec=spec, power=call.request.power))
            yield r.AdoptProgress(vm=made.vm)  # type: ignore[attr-defined]
        elif call.method.name == "WatchImageTransfers":
            async for transfers in self.copies.watch():
                yield transfers
        elif call.method.name == "FollowOperation":
            async for operation in self.operations.follow(call.request):
                yield operation
        elif call.method.name == "BackupState":
            yield r.BackupPart(data=self.backup[:20])
            yield r.BackupPart(data=self.backup[20:])
        elif call.method.name == "ExportVm":
            self._vm(call.request.name)
            yield r.VmArchivePart(prepared_bytes=1)
            for part in self.archive:
                yield part
        elif call.method.name == "VerifyVmImage":
            yield r.VerifyProgress(done_bytes=1, total_bytes=2)
            problem = self.damaged.get(call.request.name, "")
            yield r.VerifyProgress(done_bytes=2, total_bytes=2, done=True, problem=problem)
        else:
            for item in self._share(call.request):
                yield item

    def unix_principal(self, uid: int | None) -> Principal:
        return ADMIN

    def authenticate(self, bearer: str, *, counted: bool = True) -> Principal:
        if bearer != self.bearer:
            raise BlixardError(Code.UNAUTHENTICATED, "this token is not known")
        return Principal(kind="token", name="ci", role=Role.OPERATOR)

    def readiness(self) -> str:
        return ""

    async def metrics_text(self, principal: Principal) -> bytes:
        return b""

    def names(self) -> list[str]:
        """Return the names of the methods called, in order."""
        return [call.method.name for call in self.calls]

    def _received(self, call: Call) -> None:
        self.calls.append(call)
        if self.scripted:
            raise self.scripted.pop(0)

    def _handlers(self) -> dict[str, Callable[[Any], Awaitable[Value]]]:
        return {
            "CreateVm": self._create,
            "UpdateVm": self._update,
            "ApplyVm": self._rehearse,
            "StartVm": self._start,
            "StartVmAlone": self._start,
            "StopVm": self._stop,
            "DeleteVm": self._delete,
            "ListVms": self._list,
            "GetVmStatus": self._get,
            "WaitVm": self._wait,
            "ListVmImages": self._list_images,
            "GetVmImage": self._get_image,
            "DeleteVmImage": self._delete_image,
            "GetClusterStatus": self._status,
            "HealthCheck": self._health,
            "CreateToken": self._create_token,
            "ListTokens": self._list_tokens,
            "RevokeToken": self._revoke_token,
            "PauseVm": self._pause,
            "ResumeVm": self._start,
            "RestartVm": self._start,
            "ResetVm": self._start,
            "CreateVmSnapshot": self._create_snapshot,
            "DeleteVmSnapshot": self._delete_snapshot,
            "RevertVmSnapshot": self._revert,
            "ListVmSnapshots": self._list_snapshots,
            "WaitVmSnapshot": self._wait_snapshot,
            **self.volumes.handlers(),
            **self.copies.handlers(),
            **self.membership.handlers(),
            **self.operations.handlers(),
            **self.nodes.handlers(),
            "GetPlatform": self._platform,
            "RaisePlatform": self._platform,
            "GetPlacementRules": self._placement,
            "SetPlacementRules": self._placement,
            "CloneVm": self._clone,
            "RenameVm": self._rename,
            "ListForeignDomains": self._foreign,
            "DiscardForeignDomain": self._discard,
        }

    async def _platform(self, request: Value) -> r.PlatformReply:
        return self.platform

    async def _placement(self, request: Value) -> r.PlacementRulesReply:
        return self.placement

    async def _clone(self, request: r.CloneVmRequest) -> r.VmReply:
        if request.spec.name in self.vms:
            message = f"VM {request.spec.name} exists already"
            raise BlixardError(Code.ALREADY_EXISTS, message, field="spec.name")
        source = self._vm(request.name)
        spec = msgspec.structs.replace(source.spec, name=request.spec.name)
        self.vms[spec.name] = msgspec.structs.replace(source, spec=spec)
        on = request.power is Power.RUNNING
        return self._state(spec.name, VmState.RUNNING if on else VmState.STOPPED)

    async def _discard(self, _: r.DiscardForeignDomainRequest) -> r.DiscardForeignDomainReply:
        return r.DiscardForeignDomainReply()

    async def _foreign(self, _: r.ListForeignDomainsRequest) -> r.ListForeignDomainsReply:
        return r.ListForeignDomainsReply(domains=self.foreign)

    async def _rename(self, request: r.RenameVmRequest) -> r.VmReply:
        vm = self._vm(request.name)
        del self.vms[request.name]
        spec = msgspec.structs.replace(vm.spec, name=request.new_name)
        self.vms[request.new_name] = vm = msgspec.structs.replace(vm, spec=spec)
        return r.VmReply(vm=vm)

    def _vm(self, name: str) -> Vm:
        if name not in self.vms:
            raise BlixardError(Code.NOT_FOUND, f"there is no VM {name}", field="name")
        return self.vms[name]

    def _state(self, name: str, state: VmState, *addresses: str) -> r.VmReply:
        status = VmStatus(state=state, addresses=addresses)
        self.vms[name] = msgspec.structs.replace(self._vm(name), status=status)
        return r.VmReply(vm=self.vms[name])

    async def _create(self, request: r.CreateVmRequest) -> Value:
        name = request.spec.name
        if name in self.vms:
            raise BlixardError(Code.ALREADY_EXISTS, f"VM {name} exists already", field="spec.name")
        image, _, version = request.spec.image.partition(":")
        if (image, version) not in self.images:
            raise BlixardError(Code.NOT_FOUND, f"no image {request.spec.image}", field="spec.image")
        self.vms[name] = Vm(
            uuid="6c1f6e0e-0000-4000-8000-000000000001",
            spec=request.spec,
            node="demo1",
            image=request.spec.image,
            power=request.power or Power.STOPPED,
        )
        return self._state(name, VmState.CREATING)

    async def _update(self, request: r.UpdateVmRequest) -> Value:
        vm = self._vm(request.spec.name)
        changes = {name: getattr(request.spec, name) for name in request.update_mask}
        vm = msgspec.structs.replace(vm, spec=msgspec.structs.replace(vm.spec, **changes))
        later = bool({"vcpus", "memory_mib"} & set(changes))
        status = msgspec.structs.replace(vm.status, reboot_required=later)
        home = (request.home or vm.home).strip(ANY_NODE)
        self.vms[vm.spec.name] = msgspec.structs.replace(vm, status=status, home=home)
        return r.VmReply(vm=self.vms[vm.spec.name])

    async def _rehearse(self, request: r.ApplyVmRequest) -> Value:
        assert request.dry_run
        reasons = {
            Verdict.CHOSEN: "7.5 GiB of memory free, 1 VM",
            Verdict.REFUSED: "it is cordoned",
        }
        nodes = [
            NodeVerdict(node=f"demo{at}", verdict=verdict, reason=reason)
            for at, (verdict, reason) in enumerate(reasons.items(), 1)
        ]
        existing = self.vms.get(request.spec.name)
        return r.ApplyVmReply(changed=True, vm=existing, nodes=() if existing else tuple(nodes))

    async def _start(self, request: Any) -> Value:
        return self._state(request.name, VmState.STARTING)

    async def _pause(self, request: r.PauseVmRequest) -> Value:
        return self._state(request.name, VmState.RUNNING)

    async def _stop(self, request: r.StopVmRequest) -> Value:
        return self._state(request.name, VmState.STOPPING)

    async def _delete(self, request: r.DeleteVmRequest) -> Value:
        if self._vm(request.name).status.state is VmState.RUNNING and not request.force:
            raise BlixardError(Code.FAILED_PRECONDITION, f"VM {request.name} runs", field="force")
        return self._state(request.name, VmState.DELETING)

    async def _list(self, request: r.ListVmsRequest) -> Value:
        found = (vm for vm in self.vms.values() if request.labels.items() <= vm.spec.labels.items())
        return r.ListVmsReply(vms=tuple(found))

    async def _get(self, request: r.GetVmStatusRequest) -> Value:
        return r.VmReply(vm=self._vm(request.name))

    async def _wait(self, request: r.WaitVmRequest) -> Value:
        if request.name == "stuck":
            await self._until_cancelled()
        if WaitCondition.ABSENT in request.conditions:
            self.vms.pop(request.name, None)
            return r.WaitVmReply()
        if WaitCondition.CONSOLE in request.conditions:
            return r.WaitVmReply(vm=self._vm(request.name), console_line=request.console_text)
        running = WaitCondition.RUNNING in request.conditions
        if running:
            reply = self._state(request.name, VmState.RUNNING, "10.0.2.15")
        elif WaitCondition.PAUSED in request.conditions:
            reply = self._state(request.name, VmState.PAUSED)
        else:
            reply = self._state(request.name, VmState.STOPPED)
        return r.WaitVmReply(vm=reply.vm)

    async def _console(self, request: r.ReadVmConsoleRequest) -> AsyncIterator[Value]:
        self._vm(request.name)
        yield r.ConsoleChunk(data=self.log[-request.tail_bytes :])
        if request.follow and self.moves_to:
            yield r.ConsoleChunk(moved_to=self.moves_to, next_byte=1)
            yield r.ConsoleChunk(data=b"it goes on\n")
        if request.follow:
            await self._until_cancelled()

    async def _typed_console(self, call: Call) -> AsyncIterator[Value]:
        """Simulate a guest's shell. The session ends on the ``poweroff`` command."""
        assert isinstance(call.request, r.ConsoleInput) and call.inputs is not None
        self._vm(call.request.name)
        shell = Shell()
        try:
            yield r.ConsoleChunk(data=shell.type(b"\r"))
            async for item in call.inputs:
                assert isinstance(item, r.ConsoleInput)
                self.typed += item.data
                if self.moves_to:
                    yield r.ConsoleChunk(moved_to=self.moves_to, next_byte=1)
                yield r.ConsoleChunk(data=shell.type(item.data))
                if self.typed.endswith(b"poweroff\r"):
                    return
        finally:
            self.cancelled.set()

    async def _copy_to(self, call: Call) -> Value:
        request = call.request
        assert isinstance(request, r.CopyToVmRequest) and call.body is not None
        guests, body = self.guests, call.body
        if request.directory:
            file = await guests.write_directory(request.name, request.directory, body)
        else:
            file = await guests.write_to_guest(request.name, request.path, request.mode, body)
        return r.CopyToVmReply(size_bytes=file.size_bytes, mode=file.mode, sha256=file.sha256)

    async def _display(self, call: Call) -> AsyncIterator[Value]:
        """Simulate a VNC display that disconnects on a protocol error."""
        assert isinstance(call.request, r.DisplayInput) and call.inputs is not None
        self._vm(call.request.name)
        display = RfbServer(call.request.name)
        try:
            yield r.DisplayChunk(data=display.greeting)
            async for item in call.inputs:
                assert isinstance(item, r.DisplayInput)
                yield r.DisplayChunk(data=display.feed(item.data))
                if display.ended:
                    return
        finally:
            self.cancelled.set()

    async def _until_cancelled(self) -> None:
        self.held.set()
        try:
            await self.hold.wait()
        finally:
            self.cancelled.set()

    async def _import_vm(self, call: Call) -> Value:
        assert call.body is not None
        self.received = b"".join([data async for data in call.body])
        request = call.request
        assert isinstance(request, r.ImportVmRequest)
        spec = VmSpec(name=request.name or "archived", image="tiny-debian:1")
        return await self._create(r.CreateVmRequest(spec=spec, power=request.power))

    async def _upload(self, call: Call) -> Value:
        request, digest, size = call.request, hashlib.sha256(), 0
        assert isinstance(request, r.UploadVmImageRequest) and call.body is not None
        async for data in call.body:
            digest.update(data)
            size += len(data)
        if request.sha256 not in {"", digest.hexdigest()}:
            raise BlixardError(Code.INVALID_ARGUMENT, "the content is another", field="sha256")
        return self._record(request, digest.hexdigest(), size)

    def _record(self, request: Any, sha256: str, size: int) -> r.ImageReply:
        changed = (request.name, request.version) not in self.images
        image = Image(
            name=request.name,
            version=request.version,
            sha256=sha256,
            format=request.format or ImageFormat.RAW,
            size_bytes=size,
            virtual_size_bytes=size,
            metadata=request.metadata,
            holders=("demo1",),
        )
        self.images[request.name, request.version] = image
        return r.ImageReply(image=image, changed=changed)

    def _share(self, request: Any) -> list[Value]:
        reply = self._record(request, "0" * 64, 4096)
        return [
            r.ImportProgress(phase=ImportPhase.COPYING, done_bytes=1024, total_bytes=4096),
            r.ImportProgress(
                phase=ImportPhase.DONE,
                done_bytes=4096,
                total_bytes=4096,
                image=reply.image,
                changed=reply.changed,
            ),
        ]

    def _snapshots(self, name: str, *snapshots: VmSnapshot, reverting_to: str = "") -> Vm:
        vm = msgspec.structs.replace(self._vm(name), snapshots=snapshots, reverting_to=reverting_to)
        self.vms[name] = vm
        return vm

    def _snapshot_reply(self, name: str, snapshot: str) -> r.VmSnapshotReply:
        vm = self._vm(name)
        found = next((candidate for candidate in vm.snapshots if candidate.name == snapshot), None)
        return r.VmSnapshotReply(changed=True, snapshot=found, vm=vm)

    async def _create_snapshot(self, request: r.CreateVmSnapshotRequest) -> Value:
        new = VmSnapshot(
            name=request.snapshot, description=request.description, created_at_ms=1_800_000_000_000
        )
        self._snapshots(request.name, *self._vm(request.name).snapshots, new)
        return self._snapshot_reply(request.name, request.snapshot)

    async def _delete_snapshot(self, request: r.DeleteVmSnapshotRequest) -> Value:
        kept = self._vm(request.name).snapshots
        if request.snapshot not in [snapshot.name for snapshot in kept]:
            raise BlixardError(Code.NOT_FOUND, f"no snapshot {request.snapshot}", field="snapshot")
        self._snapshots(
            request.name, *(snapshot for snapshot in kept if snapshot.name != request.snapshot)
        )
        return self._snapshot_reply(request.name, request.snapshot)

    async def _revert(self, request: r.RevertVmSnapshotRequest) -> Value:
        kept = self._vm(request.name).snapshots
        self._snapshots(request.name, *kept, reverting_to=request.snapshot)
        return self._snapshot_reply(request.name, request.snapshot)

    async def _list_snapshots(self, request: r.ListVmSnapshotsRequest) -> Value:
        vm = self._vm(request.name)
        return r.ListVmSnapshotsReply(snapshots=vm.snapshots, reverting_to=vm.reverting_to)

    async def _wait_snapshot(self, request: r.WaitVmSnapshotRequest) -> Value:
        taken = {"state": SnapshotState.READY, "disk_mib": 2048}
        on = self._vm(request.name).status.state is VmState.RUNNING
        if on:
            taken |= {"memory": True, "power": Power.RUNNING}
        kept = self._vm(request.name).snapshots
        self._snapshots(
            request.name,
            *(
                msgspec.structs.replace(snapshot, **taken)
                if snapshot.name == request.snapshot
                else snapshot
                for snapshot in kept
            ),
        )
        return self._snapshot_reply(request.name, request.snapshot)

    async def _list_images(self, request: r.ListVmImagesRequest) -> Value:
        return r.ListVmImagesReply(images=tuple(self.images.values()))

    async def _get_image(self, request: r.GetVmImageRequest) -> Value:
        versions = [version for name, version in self.images if name == request.name]
        newest = versions[-1] if versions else ""
        found = self.images.get((request.name, request.version or newest))
        if found is None:
            raise BlixardError(Code.NOT_FOUND, f"there is no image {request.name}", field="name")
        return r.ImageReply(image=found)

    async def _delete_image(self, request: r.DeleteVmImageRequest) -> Value:
        if (request.name, request.version) not in self.images:
            raise BlixardError(
                Code.NOT_FOUND, f"there is no image {request.name}:{request.version}"
            )
        return r.ImageReply(image=self.images.pop((request.name, request.version)), changed=True)

    async def _status(self, _request: r.GetClusterStatusRequest) -> Value:
        return r.GetClusterStatusReply(
            cluster_id="c0ffee",
            leader="demo1",
            version="0.1.0",
            nodes=(Node(name="demo1", hypervisor="libvirt 9.0.0", accelerator="tcg"),),
            vms=len(self.vms),
            vms_running=sum(vm.status.state is VmState.RUNNING for vm in self.vms.values()),
            images=len(self.images),
            ca_sha256="ab" * 32,
        )

    async def _health(self, _request: r.HealthCheckRequest) -> Value:
        return r.HealthCheckReply(
            healthy=self.healthy, message="" if self.healthy else "replaying the log"
        )

    async def _create_token(self, request: r.CreateTokenRequest) -> Value:
        self.tokens[request.id] = request
        return r.TokenReply(token=self._token(request))

    def _token(self, request: r.CreateTokenRequest, *, revoked: bool = False) -> Token:
        role = request.role or Role.VIEWER
        return Token(id=request.id, name=request.name, role=role, revoked=revoked)

    async def _list_tokens(self, _request: r.ListTokensRequest) -> Value:
        return r.ListTokensReply(tokens=(*self._revoked, *map(self._token, self.tokens.values())))

    async def _revoke_token(self, request: r.RevokeTokenRequest) -> Value:
        self._revoked.append(self._token(self.tokens.pop(request.id), revoked=True))
        return r.TokenReply(token=self._revoked[-1])
