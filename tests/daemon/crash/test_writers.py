"""The judge of the kill -9 suite itself: it must find what would be a loss or a half."""

from __future__ import annotations

import random

import pytest

from blixard.model import requests as r
from blixard.model.image import Image
from blixard.model.vm import NicSpec, Vm, VmSpec
from tests.daemon.crash.writers import Held, Key, Write, Writer, answer, observe

VM, OTHER = Key("vm", "w1-1"), Key("token", "w1-2")
OLD, NEW = Held("w1-1", 1), Held("w1-3", 2)


def writer(pending: Write | None = None) -> Writer:
    held = {VM: OLD, OTHER: Held("w1-2")}
    return Writer(1, "", ("base:1", "", 0), random.Random(1), held=held, pending=pending)


def change(after: Held | None) -> Write:
    return Write(r.UpdateVmRequest(), "id", VM, after)


@pytest.mark.parametrize("after", [NEW, None])
def test_the_pending_write_may_be_there_or_not(after: Held | None) -> None:
    there = {VM: after, OTHER: Held("w1-2")} if after else {OTHER: Held("w1-2")}
    writer(change(after)).check(there)
    writer(change(after)).check({VM: OLD, OTHER: Held("w1-2")})


def test_other_writers_objects_are_not_judged() -> None:
    writer().check({VM: OLD, OTHER: Held("w1-2"), Key("vm", "w2-1"): NEW, Key("vm", "w11-1"): NEW})


@pytest.mark.parametrize(
    "seen",
    [
        {VM: OLD},
        {OTHER: Held("w1-2")},
        {VM: NEW, OTHER: Held("w1-2")},
        {VM: Held("w1-1", 2), OTHER: Held("w1-2")},
        {VM: OLD, OTHER: Held("w1-2"), Key("vm", "w1-9"): NEW},
    ],
)
def test_a_loss_an_older_value_and_a_ghost_are_found(seen: dict[Key, Held]) -> None:
    with pytest.raises(AssertionError):
        writer().check(seen)


def test_half_of_the_pending_write_is_found() -> None:
    with pytest.raises(AssertionError, match="half"):
        writer(change(NEW)).check({VM: Held("w1-3", 1), OTHER: Held("w1-2")})
    with pytest.raises(AssertionError):
        writer(change(NEW)).check({VM: NEW})


def vm(**changes: object) -> Vm:
    whole = {
        "uuid": "u", "node": "n1", "image_sha256": "0", "created_at_ms": 1,
        "spec": VmSpec(
            name="w1-1", description="w1-1", labels={"mark": "w1-1"}, disk_mib=1,
            nics=(NicSpec(mac="52:54:00:00:00:01"),),
        ),
    }  # fmt: skip
    return Vm(**{**whole, **changes})


def test_a_whole_vm_is_observed() -> None:
    assert observe((vm(revision=3),), (), ()) == {VM: Held("w1-1", 3)}


@pytest.mark.parametrize(
    "vms",
    [
        (vm(), vm()),
        (vm(spec=VmSpec(name="w1-1", description="w1-2", labels={"mark": "w1-1"})),),
        (vm(node=""),),
        (vm(), vm(uuid="v", spec=VmSpec(name="w1-2", nics=(NicSpec(mac="52:54:00:00:00:01"),)))),
    ],
)
def test_what_is_not_whole_is_found(vms: tuple[Vm, ...]) -> None:
    with pytest.raises(AssertionError):
        observe(vms, (), ())


def test_half_of_an_images_metadata_is_found() -> None:
    with pytest.raises(AssertionError):
        observe((), (Image(name="w1-1", version="1", metadata={"mark": "a", "again": "b"}),), ())


def test_a_different_answer_is_found() -> None:
    first = r.ApplyVmReply(changed=True, actions=("create",))
    assert answer(first) == answer(r.ApplyVmReply(changed=True, actions=("create",), vm=vm()))
    assert answer(first) != answer(r.ApplyVmReply(changed=False))
