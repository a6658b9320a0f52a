"""Clients that write to a daemon and verify its state after kill -9.

Each writer owns its objects and sends one write at a time, so the expected state is exact: every
acknowledged write is present, and the write in flight at the kill is applied completely or not at
all. Each object stores the marker of its last write in several fields, which must match.
"""

from __future__ import annotations

import os
import random
import time
from dataclasses import dataclass, field

from blixard.client.address import Credentials, parse
from blixard.client.connect import open_wire
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role, Token
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image
from blixard.model.syntax import request_id as ids
from blixard.model.vm import DesiredState, Power, Vm, VmSpec, VmState
from blixard.schema.methods import METHODS
from blixard.transport.endpoint import Endpoint

_METHOD = {method.request: method for method in METHODS}
_MAX_VMS = 4
_REPLIES_KEPT = 40


@dataclass(frozen=True)
class Key:
    """Identifies an object by kind (vm, image or token) and name."""

    kind: str
    name: str


@dataclass(frozen=True)
class ObjectState:
    """The marker of an object's last write, and the object's revision."""

    mark: str
    revision: int = 0


@dataclass(frozen=True)
class Write:
    """A write and the resulting state of its object. `after` is None for a deletion."""

    request: Value
    request_id: str
    key: Key
    after: ObjectState | None


@dataclass
class Writer:
    """A client. `held` is the acknowledged state, and `pending` is the write in flight.

    :param image: (name:version, SHA-256, size in bytes) of an existing image.
    """

    number: int
    endpoint: str
    image: tuple[str, str, int]
    rng: random.Random
    held: dict[Key, ObjectState] = field(default_factory=dict)
    pending: Write | None = None
    answered: list[tuple[Write, Value]] = field(default_factory=list)
    acknowledged: int = 0
    _serial: int = 0

    async def write_until_disconnected(self) -> None:
        """Write until the connection breaks. Any other error fails the test."""
        transport = open_wire(parse(self.endpoint), Credentials())
        try:
            while True:
                self.pending = self._next()
                reply = await self._send(transport, self.pending)
                self._acknowledge(self.pending, reply)
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                raise
        finally:
            await transport.close()

    async def finish_and_repeat(self) -> None:
        """Resend the pending write and some acknowledged writes, to check idempotency."""
        transport = open_wire(parse(self.endpoint), Credentials())
        try:
            if self.pending is not None:
                self._acknowledge(self.pending, await self._send(transport, self.pending))
            sample = self.rng.sample(self.answered, min(3, len(self.answered)))
            for write, first in {
                id(pair): pair for pair in [*sample, *self.answered[-1:]]
            }.values():
                again = await self._resend(transport, write)
                assert comparable_reply(again) == comparable_reply(first), (
                    f"the retry got a different reply: {write}"
                )
            if self.answered:
                await self._check_id_reuse(transport, self.answered[-1][0])
        finally:
            await transport.close()

    async def _resend(self, transport: Endpoint, write: Write) -> Value:
        try:
            return await self._send(transport, write)
        except BlixardError as error:
            raise AssertionError(f"the retry got a different reply: {write}") from error

    async def _check_id_reuse(self, transport: Endpoint, write: Write) -> None:
        """Check that reusing a request ID for a different request is refused."""
        other = Write(r.DeleteVmRequest(name="another"), write.request_id, write.key, None)
        try:
            await self._send(transport, other)
        except BlixardError as error:
            refusal = (error.code, error.field)
            assert refusal == (Code.INVALID_ARGUMENT, "request_id"), (
                f"the request ID was forgotten: {error}"
            )
        else:
            raise AssertionError(f"{write.request_id} was accepted for a different request")

    async def _send(self, transport: Endpoint, write: Write) -> Value:
        reply: Value = await transport.unary(
            _METHOD[type(write.request)], write.request, request_id=write.request_id, timeout=30
        )
        return reply

    def _acknowledge(self, write: Write, reply: Value) -> None:
        if write.after is None:
            self.held.pop(write.key, None)
        else:
            self.held[write.key] = write.after
        self.answered = [*self.answered, (write, reply)][-_REPLIES_KEPT:]
        self.pending = None
        self.acknowledged += 1

    def check(self, seen: dict[Key, ObjectState]) -> None:
        """Compare the observed objects with the expected state.

        :param seen: every object of the cluster.

        :raises AssertionError: naming the object and the difference.
        """
        owned = {key: held for key, held in seen.items() if key.name.startswith(f"w{self.number}-")}
        expected = dict(self.held)
        if (pending := self.pending) is not None and owned.get(pending.key) != expected.get(
            pending.key
        ):
            assert owned.get(pending.key) == pending.after, f"partial write: {pending}"
            expected.pop(pending.key, None)
            owned.pop(pending.key, None)
        lost = {key: held for key, held in expected.items() if owned.get(key) != held}
        extra = {key: held for key, held in owned.items() if key not in expected}
        assert not lost, f"acknowledged, but found {[owned.get(key) for key in lost]}: {lost}"
        assert not extra, f"never written, or deleted: {extra}"

    def _next(self) -> Write:
        """Choose a random write that is valid in the current state."""
        self._serial += 1
        mark = f"w{self.number}-{self._serial}"
        vms = [key for key in self.held if key.kind == "vm"]
        images = [key for key in self.held if key.kind == "image"]
        kinds = ["create", "token", "image"]
        kinds += ["update", "apply"] * 2 * bool(vms) + ["delete"] * (len(vms) >= _MAX_VMS) * 4
        kinds += ["remark", "drop"] * bool(images)
        kind = self.rng.choice(kinds)
        if kind in {"update", "apply", "delete"}:
            return self._change_vm(kind, self.rng.choice(vms), mark)
        if kind in {"remark", "drop"}:
            return self._image(self.rng.choice(images), mark, absent=kind == "drop")
        if kind == "create":
            return self._create_vm(mark)
        if kind == "image":
            return self._image(Key("image", f"{mark}:1"), mark, absent=False)
        token = r.CreateTokenRequest(
            id=self.rng.randbytes(6).hex(), name=mark, role=Role.VIEWER,
            secret_sha256=self.rng.randbytes(32).hex(),
        )  # fmt: skip
        return self._write(token, Key("token", mark), ObjectState(mark))

    def _create_vm(self, mark: str) -> Write:
        labels = {"mark": mark}
        spec = VmSpec(
            name=mark, image=self.image[0], memory_mib=32, description=mark, labels=labels
        )
        key, after = Key("vm", mark), ObjectState(mark, 1)
        if self.rng.random() < 0.5:
            power = self.rng.choice([Power.RUNNING, Power.STOPPED])
            return self._write(r.CreateVmRequest(spec=spec, power=power), key, after)
        state = self.rng.choice([DesiredState.STARTED, DesiredState.PRESENT])
        return self._write(r.ApplyVmRequest(spec=spec, state=state), key, after)

    def _change_vm(self, kind: str, key: Key, mark: str) -> Write:
        if kind == "delete":
            return self._write(r.DeleteVmRequest(name=key.name, force=True), key, None)
        spec = VmSpec(name=key.name, description=mark, labels={"mark": mark})
        after = ObjectState(mark, self.held[key].revision + 1)
        request = r.UpdateVmRequest if kind == "update" else r.ApplyVmRequest
        return self._write(request(spec=spec), key, after)

    def _image(self, key: Key, mark: str, *, absent: bool) -> Write:
        name, _, version = key.name.partition(":")
        request = r.ApplyVmImageRequest(
            name=name, version=version, absent=absent,
            sha256=self.image[1], size_bytes=self.image[2],
            metadata={} if absent else {"mark": mark, "again": mark},
        )  # fmt: skip
        return self._write(request, key, None if absent else ObjectState(mark))

    def _write(self, request: Value, key: Key, after: ObjectState | None) -> Write:
        request_id = ids.new(time.time_ns() // 1_000_000, os.urandom(ids.RANDOM_BYTES))
        return Write(request, request_id, key, after)


def comparable_reply(reply: Value) -> object:
    """Return the part of a reply that must be identical when the request is retried."""
    if isinstance(reply, r.ApplyVmReply):
        return (reply.changed, reply.before, reply.after, reply.actions, reply.reboot_required)
    if isinstance(reply, r.ApplyVmImageReply):
        return (reply.changed, reply.before, reply.after, reply.needs_content)
    if isinstance(reply, r.TokenReply):
        return reply.token
    assert isinstance(reply, r.VmReply)
    return r.VmReply  # the reply has the VM's current state, which `Writer.check` verifies


def observe(
    vms: tuple[Vm, ...], images: tuple[Image, ...], tokens: tuple[Token, ...]
) -> dict[Key, ObjectState]:
    """Return every object by key. :raises AssertionError: if an object is inconsistent."""
    existing = [vm for vm in vms if vm.status.state is not VmState.DELETING]
    assert len({vm.spec.name for vm in vms}) == len(vms), "duplicate name"
    assert len({vm.uuid for vm in vms}) == len(vms), "duplicate UUID"
    macs = [nic.mac for vm in vms for nic in vm.spec.nics]
    assert len(set(macs)) == len(macs) == len(vms), "missing interface or duplicate MAC"
    for vm in vms:
        assert vm.spec.labels == {"mark": vm.spec.description}, f"partial write: {vm}"
        assert vm.node and vm.image_sha256 and vm.created_at_ms and vm.spec.disk_mib, vm
    for image in images:
        assert image.metadata.get("mark") == image.metadata.get("again"), image
    return (
        {Key("vm", vm.spec.name): ObjectState(vm.spec.description, vm.revision) for vm in existing}
        | {
            Key("image", f"{image.name}:{image.version}"): ObjectState(
                image.metadata.get("mark", "")
            )
            for image in images
        }
        | {Key("token", token.name): ObjectState(token.name) for token in tokens}
    )
