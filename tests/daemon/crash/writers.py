"""Clients that write to a daemon, and know what must be there after it was killed.

Each writer owns its objects and writes one thing at a time, so it knows them exactly: every
acknowledged write is there, and of the one that was on its way at the kill either all or nothing.
Every object carries its last write's mark in several fields, which must agree.
"""

from __future__ import annotations

import os
import random
import time
from dataclasses import dataclass, field

from blixard.client.address import Credentials, parse
from blixard.client.connect import open_wire
from blixard.model import request_id as ids
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role, Token
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image
from blixard.model.vm import DesiredState, Power, Vm, VmSpec, VmState
from blixard.schema.methods import METHODS
from blixard.transport.endpoint import Endpoint

_METHOD = {method.request: method for method in METHODS}
_LIVING_MAX = 4
_REMEMBERED = 40


@dataclass(frozen=True)
class Key:
    """One object: its kind (vm, image, token) and its name."""

    kind: str
    name: str


@dataclass(frozen=True)
class Held:
    """What an object holds: the mark of its last write, and how often it was changed."""

    mark: str
    revision: int = 0


@dataclass(frozen=True)
class Write:
    """One write and what the object is afterwards; None: gone."""

    request: Value
    request_id: str
    key: Key
    after: Held | None


@dataclass
class Writer:
    """One client. `held` is what was acknowledged, `pending` the write without an answer.

    :param image: (name:version, SHA-256, size in bytes) of an image that is there.
    """

    number: int
    endpoint: str
    image: tuple[str, str, int]
    rng: random.Random
    held: dict[Key, Held] = field(default_factory=dict)
    pending: Write | None = None
    answered: list[tuple[Write, Value]] = field(default_factory=list)
    acknowledged: int = 0
    _serial: int = 0

    async def write_until_cut(self) -> None:
        """Write until the connection breaks. Any other refusal is a failure of the test."""
        wire = open_wire(parse(self.endpoint), Credentials())
        try:
            while True:
                self.pending = self._next()
                reply = await self._send(wire, self.pending)
                self._settle(self.pending, reply)
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                raise
        finally:
            await wire.close()

    async def finish_and_repeat(self) -> None:
        """Send the pending write again, and some answered ones: each is carried out once."""
        wire = open_wire(parse(self.endpoint), Credentials())
        try:
            if self.pending is not None:
                self._settle(self.pending, await self._send(wire, self.pending))
            sample = self.rng.sample(self.answered, min(3, len(self.answered)))
            for write, first in {
                id(pair): pair for pair in [*sample, *self.answered[-1:]]
            }.values():
                again = await self._repeated(wire, write)
                assert answer(again) == answer(first), f"another answer than the first: {write}"
            if self.answered:
                await self._misuse(wire, self.answered[-1][0])
        finally:
            await wire.close()

    async def _repeated(self, wire: Endpoint, write: Write) -> Value:
        try:
            return await self._send(wire, write)
        except BlixardError as error:
            raise AssertionError(f"another answer than the first: {write}") from error

    async def _misuse(self, wire: Endpoint, write: Write) -> None:
        """The id of an answered write with another request is refused."""
        other = Write(r.DeleteVmRequest(name="another"), write.request_id, write.key, None)
        try:
            await self._send(wire, other)
        except BlixardError as error:
            refusal = (error.code, error.field)
            assert refusal == (Code.INVALID_ARGUMENT, "request_id"), (
                f"not known as answered: {error}"
            )
        else:
            raise AssertionError(f"{write.request_id} was taken for another request")

    async def _send(self, wire: Endpoint, write: Write) -> Value:
        reply: Value = await wire.unary(
            _METHOD[type(write.request)], write.request, request_id=write.request_id, timeout=30
        )
        return reply

    def _settle(self, write: Write, reply: Value) -> None:
        if write.after is None:
            self.held.pop(write.key, None)
        else:
            self.held[write.key] = write.after
        self.answered = [*self.answered, (write, reply)][-_REMEMBERED:]
        self.pending = None
        self.acknowledged += 1

    def check(self, seen: dict[Key, Held]) -> None:
        """Compare what is there with what must and may be.

        :param seen: every object of the cluster.
        :raises AssertionError: naming the object and the difference.
        """
        mine = {key: held for key, held in seen.items() if key.name.startswith(f"w{self.number}-")}
        expected = dict(self.held)
        if (pending := self.pending) is not None and mine.get(pending.key) != expected.get(
            pending.key
        ):
            assert mine.get(pending.key) == pending.after, f"half of {pending}"
            expected.pop(pending.key, None)
            mine.pop(pending.key, None)
        lost = {key: held for key, held in expected.items() if mine.get(key) != held}
        extra = {key: held for key, held in mine.items() if key not in expected}
        assert not lost, f"acknowledged, but {[mine.get(key) for key in lost]} are there: {lost}"
        assert not extra, f"never written, or deleted: {extra}"

    def _next(self) -> Write:
        """Draw the next write from what is there."""
        self._serial += 1
        mark = f"w{self.number}-{self._serial}"
        vms = [key for key in self.held if key.kind == "vm"]
        images = [key for key in self.held if key.kind == "image"]
        kinds = ["create", "token", "image"]
        kinds += ["update", "apply"] * 2 * bool(vms) + ["delete"] * (len(vms) >= _LIVING_MAX) * 4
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
        return self._write(token, Key("token", mark), Held(mark))

    def _create_vm(self, mark: str) -> Write:
        labels = {"mark": mark}
        spec = VmSpec(
            name=mark, image=self.image[0], memory_mib=32, description=mark, labels=labels
        )
        key, after = Key("vm", mark), Held(mark, 1)
        if self.rng.random() < 0.5:
            power = self.rng.choice([Power.RUNNING, Power.STOPPED])
            return self._write(r.CreateVmRequest(spec=spec, power=power), key, after)
        state = self.rng.choice([DesiredState.STARTED, DesiredState.PRESENT])
        return self._write(r.ApplyVmRequest(spec=spec, state=state), key, after)

    def _change_vm(self, kind: str, key: Key, mark: str) -> Write:
        if kind == "delete":
            return self._write(r.DeleteVmRequest(name=key.name, force=True), key, None)
        spec = VmSpec(name=key.name, description=mark, labels={"mark": mark})
        after = Held(mark, self.held[key].revision + 1)
        request = r.UpdateVmRequest if kind == "update" else r.ApplyVmRequest
        return self._write(request(spec=spec), key, after)

    def _image(self, key: Key, mark: str, *, absent: bool) -> Write:
        name, _, version = key.name.partition(":")
        request = r.ApplyVmImageRequest(
            name=name, version=version, absent=absent,
            sha256=self.image[1], size_bytes=self.image[2],
            metadata={} if absent else {"mark": mark, "again": mark},
        )  # fmt: skip
        return self._write(request, key, None if absent else Held(mark))

    def _write(self, request: Value, key: Key, after: Held | None) -> Write:
        request_id = ids.new(time.time_ns() // 1_000_000, os.urandom(ids.RANDOM_BYTES))
        return Write(request, request_id, key, after)


def answer(reply: Value) -> object:
    """What of an answer must be the same when the request is repeated later."""
    if isinstance(reply, r.ApplyVmReply):
        return (reply.changed, reply.before, reply.after, reply.actions, reply.reboot_required)
    if isinstance(reply, r.ApplyVmImageReply):
        return (reply.changed, reply.before, reply.after, reply.needs_content)
    if isinstance(reply, r.TokenReply):
        return reply.token
    assert isinstance(reply, r.VmReply)
    return r.VmReply  # a VM is shown as it is now: `Writer.check` knows what that must be


def observe(
    vms: tuple[Vm, ...], images: tuple[Image, ...], tokens: tuple[Token, ...]
) -> dict[Key, Held]:
    """Every object by its key. :raises AssertionError: where one is not whole."""
    living = [vm for vm in vms if vm.status.state is not VmState.DELETING]
    assert len({vm.spec.name for vm in vms}) == len(vms), "a name twice"
    assert len({vm.uuid for vm in vms}) == len(vms), "a UUID twice"
    macs = [nic.mac for vm in vms for nic in vm.spec.nics]
    assert len(set(macs)) == len(macs) == len(vms), "a VM without its interface, or a MAC twice"
    for vm in vms:
        assert vm.spec.labels == {"mark": vm.spec.description}, f"half of a write: {vm}"
        assert vm.node and vm.image_sha256 and vm.created_at_ms and vm.spec.disk_mib, vm
    for image in images:
        assert image.metadata.get("mark") == image.metadata.get("again"), image
    return (
        {Key("vm", vm.spec.name): Held(vm.spec.description, vm.revision) for vm in living}
        | {
            Key("image", f"{image.name}:{image.version}"): Held(image.metadata.get("mark", ""))
            for image in images
        }
        | {Key("token", token.name): Held(token.name) for token in tokens}
    )
