"""The checker of the kill -9 tests must detect lost and partial writes."""

from __future__ import annotations

import random

import pytest

from blixard.model import requests as r
from blixard.model.image import Image
from blixard.model.vm import NicSpec, Vm, VmSpec
from tests.daemon.crash.writers import Key, ObjectState, Write, Writer, comparable_reply, observe

VM, OTHER = Key("vm", "w1-1"), Key("token", "w1-2")
OLD, NEW = ObjectState("w1-1", 1), ObjectState("w1-3", 2)


def writer(pending: Write | None = None) -> Writer:
    held = {VM: OLD, OTHER: ObjectState("w1-2")}
    return Writer(1, "", ("base:1", "", 0), random.Random(1), held=held, pending=pending)


def change(after: ObjectState | None) -> Write:
    return Write(r.UpdateVmRequest(), "id", VM, after)


@pytest.mark.parametrize("after", [NEW, None])
def test_pending_write_may_be_present_or_absent(after: ObjectState | None) -> None:
    applied = {VM: after, OTHER: ObjectState("w1-2")} if after else {OTHER: ObjectState("w1-2")}
    writer(change(after)).check(applied)
    writer(change(after)).check({VM: OLD, OTHER: ObjectState("w1-2")})


def test_objects_of_other_writers_are_ignored() -> None:
    writer().check(
        {VM: OLD, OTHER: ObjectState("w1-2"), Key("vm", "w2-1"): NEW, Key("vm", "w11-1"): NEW}
    )


@pytest.mark.parametrize(
    "seen",
    [
        {VM: OLD},
        {OTHER: ObjectState("w1-2")},
        {VM: NEW, OTHER: ObjectState("w1-2")},
        {VM: ObjectState("w1-1", 2), OTHER: ObjectState("w1-2")},
        {VM: OLD, OTHER: ObjectState("w1-2"), Key("vm", "w1-9"): NEW},
    ],
)
def test_lost_stale_and_unexpected_objects_are_detected(seen: dict[Key, ObjectState]) -> None:
    with pytest.raises(AssertionError):
        writer().check(seen)


def test_partially_applied_pending_write_is_detected() -> None:
    with pytest.raises(AssertionError, match="partial write"):
        writer(change(NEW)).check({VM: ObjectState("w1-3", 1), OTHER: ObjectState("w1-2")})
    with pytest.raises(AssertionError):
        writer(change(NEW)).check({VM: NEW})


def vm(**changes: object) -> Vm:
    defaults = {
        "uuid": "u", "node": "n1", "image_sha256": "0", "created_at_ms": 1,
        "spec": VmSpec(
            name="w1-1", description="w1-1", labels={"mark": "w1-1"}, disk_mib=1,
            nics=(NicSpec(mac="52:54:00:00:00:01"),),
        ),
    }  # fmt: skip
    return Vm(**{**defaults, **changes})


def test_consistent_vm_is_observed() -> None:
    assert observe((vm(revision=3),), (), ()) == {VM: ObjectState("w1-1", 3)}


@pytest.mark.parametrize(
    "vms",
    [
        (vm(), vm()),
        (vm(spec=VmSpec(name="w1-1", description="w1-2", labels={"mark": "w1-1"})),),
        (vm(node=""),),
        (vm(), vm(uuid="v", spec=VmSpec(name="w1-2", nics=(NicSpec(mac="52:54:00:00:00:01"),)))),
    ],
)
def test_inconsistent_vms_are_detected(vms: tuple[Vm, ...]) -> None:
    with pytest.raises(AssertionError):
        observe(vms, (), ())


def test_partial_image_metadata_is_detected() -> None:
    with pytest.raises(AssertionError):
        observe((), (Image(name="w1-1", version="1", metadata={"mark": "a", "again": "b"}),), ())


def test_different_reply_is_detected() -> None:
    first = r.ApplyVmReply(changed=True, actions=("create",))
    assert comparable_reply(first) == comparable_reply(
        r.ApplyVmReply(changed=True, actions=("create",), vm=vm())
    )
    assert comparable_reply(first) != comparable_reply(r.ApplyVmReply(changed=False))
