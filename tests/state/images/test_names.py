"""A name and version stand for one content for as long as a VM shows them."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.record import NodeRecord, Outcome
from blixard.model.vm import VmState
from blixard.services.views import records as views
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from tests.state.test_apply import SHA, image, vm

OTHER = "cd" * 32
DISC = "ef" * 32


def propose(
    state: ClusterState, body: c.Body, level: int = c.IMAGE_NAMES_LEVEL
) -> tuple[ClusterState, Outcome]:
    return apply(state, c.Command(level=level, at_ms=1, proposer="n1", body=body))


def tell(state: ClusterState, *bodies: c.Body, level: int = c.IMAGE_NAMES_LEVEL) -> ClusterState:
    for body in bodies:
        state, outcome = propose(state, body, level)
        assert outcome.code is None, outcome
    return state


def drop(version: str, name: str = "tiny") -> c.DropImage:
    return c.DropImage(name=name, version=version)


def with_disc(state: ClusterState, reference: str, sha256: str = "") -> c.ChangeVm:
    record = state.vms["u1"]
    spec = replace(record.spec, cdrom=reference)
    return c.ChangeVm(uuid="u1", expect_revision=record.revision, spec=spec, cdrom_sha256=sha256)


@pytest.fixture
def base() -> ClusterState:
    """A node that has tiny:1."""
    return tell(
        ClusterState(),
        c.Initialise(cluster_id="c", result_window_ms=1000),
        c.PutNode(node=NodeRecord(name="n1", memory_mib=1024)),
        c.PutImage(image=image(holders=("n1",))),
    )


@pytest.fixture
def named(base: ClusterState) -> ClusterState:
    """A VM made from tiny:1, whose content is tiny:2 as well; and disc:1, which is disc:2 too."""
    discs = [replace(image(version, DISC, holders=("n1",)), name="disc") for version in "12"]
    images = (image("2", holders=("n1",)), *discs)
    return tell(base, *(c.PutImage(image=one) for one in images), c.CreateVm(vm=vm()))


def test_a_vm_counts_only_for_the_image_name_that_it_uses(named: ClusterState) -> None:
    counts = {key: views.image(record, named).used_by for key, record in named.images.items()}
    assert counts == {"tiny:1": 1, "tiny:2": 0, "disc:1": 0, "disc:2": 0}


def test_a_name_stays_that_a_vm_shows_though_its_content_has_another(named: ClusterState) -> None:
    _, outcome = propose(named, drop("1"))
    assert outcome.code is Code.FAILED_PRECONDITION
    assert "image tiny:1 is in use by 1 VM(s): web1" in outcome.message
    left = tell(named, drop("2"))
    assert propose(left, drop("1"))[1].code is Code.FAILED_PRECONDITION


def test_so_does_that_of_a_disc_until_it_is_ejected(named: ClusterState) -> None:
    state = tell(named, with_disc(named, "disc:1", DISC))
    assert propose(state, drop("1", "disc"))[1].code is Code.FAILED_PRECONDITION
    tell(state, drop("2", "disc"))
    tell(state, with_disc(state, ""), drop("1", "disc"))


def test_a_snapshot_keeps_the_disc_that_its_guest_had(named: ClusterState) -> None:
    state = tell(named, with_disc(named, "disc:1", DISC))
    revision = state.vms["u1"].revision
    state = tell(state, c.CreateVmSnapshot(uuid="u1", expect_revision=revision, name="before"))
    state = tell(state, with_disc(state, ""), drop("2", "disc"))
    _, outcome = propose(state, drop("1", "disc"))
    assert "eject it and delete the snapshots with it (web1/before), first" in outcome.message
    copy = c.DropReplica(sha256=DISC, node="n1", confirmed=("n2", "n3"))
    assert "web1 on n1 needs image disc:1" in propose(state, copy)[1].message
    assert codec.decode(codec.encode(state)) == state


def test_a_clone_keeps_the_name_that_its_source_had(named: ClusterState) -> None:
    clone = vm("web2", "u2", clone_of="u1")
    ready = replace(named.vms["u1"], report=replace(vm().report, state=VmState.STOPPED))
    state = tell(replace(named, vms=named.vms.insert("u1", ready)), c.CreateVm(vm=clone))
    state = tell(
        state,
        c.CloneMade(uuid="u2"),
        c.DeleteVm(uuid="u1", stop_force=True, stop_timeout_seconds=0),
        c.RemoveVm(uuid="u1"),
    )
    assert "web2" in propose(state, drop("1"))[1].message


def test_a_name_that_was_lost_under_its_vm_takes_no_other_content(named: ClusterState) -> None:
    """As logs of the levels before have it."""
    state = tell(named, drop("1"), level=c.IMAGE_NAMES_LEVEL - 1)
    _, outcome = propose(state, c.PutImage(image=image("1", OTHER)))
    assert (outcome.code, outcome.field) == (Code.ALREADY_EXISTS, "version")
    assert "VM web1 has an image tiny:1" in outcome.message
    assert "tiny:1" in tell(state, c.PutImage(image=image("1"))).images
    tell(state, c.PutImage(image=image("1", OTHER)), level=c.IMAGE_NAMES_LEVEL - 1)


@pytest.mark.parametrize("after", [(), (c.PutImage(image=image("1", OTHER)),)], ids=["gone", "new"])
def test_a_vm_is_decided_anew_when_its_image_went_meanwhile(
    base: ClusterState, after: tuple[c.Body, ...]
) -> None:
    state = tell(base, c.PutImage(image=image("2")), drop("1"), *after)
    assert propose(state, c.CreateVm(vm=vm()))[1].code is Code.CONFLICT
    state = tell(state, c.CreateVm(vm=replace(vm(), image="tiny:2")))
    assert propose(state, with_disc(state, "tiny:1", SHA))[1].code is Code.CONFLICT


def test_a_refusal_says_nothing_of_what_others_have(base: ClusterState) -> None:
    """Two names of one content: a VM of one tenant is made from it, the other one asks."""
    state = tell(base, c.CreateVm(vm=replace(vm(), tenant="theirs")))
    old = replace(state.images["tiny:1"], tenant="mine")
    state = replace(state, images=state.images.insert(old.key, old))
    assert propose(state, drop("1"))[1].message == "the content of image tiny:1 is in use"
    state = replace(state, images=state.images.remove(old.key))
    _, outcome = propose(state, c.PutImage(image=replace(image("1", OTHER), tenant="mine")))
    assert outcome.message == "image tiny:1 is taken: choose another version"
