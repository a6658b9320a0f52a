"""An image name and version keep their content for as long as a VM refers to them."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord, Outcome
from blixard.model.vm import VmState
from blixard.services.views import records as views
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import IMAGE_NAMES_LEVEL
from tests.state.test_apply import SHA, image, vm

OTHER = "cd" * 32
DISC = "ef" * 32


def propose(
    state: ClusterState, body: c.Body, level: int = IMAGE_NAMES_LEVEL
) -> tuple[ClusterState, Outcome]:
    return apply(state, c.Command(level=level, at_ms=1, proposer="n1", body=body))


def apply_all(state: ClusterState, *bodies: c.Body, level: int = IMAGE_NAMES_LEVEL) -> ClusterState:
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
    """A cluster with one node, which has tiny:1."""
    return apply_all(
        ClusterState(),
        c.Initialise(cluster_id="c", result_window_ms=1000),
        c.PutNode(node=NodeRecord(name="n1", memory_mib=1024)),
        c.PutImage(image=image(holders=("n1",))),
    )


@pytest.fixture
def named(base: ClusterState) -> ClusterState:
    """A VM created from tiny:1. tiny:2 is an alias of tiny:1, and disc:2 of disc:1."""
    discs = [replace(image(version, DISC, holders=("n1",)), name="disc") for version in "12"]
    images = (image("2", holders=("n1",)), *discs)
    return apply_all(base, *(c.PutImage(image=item) for item in images), c.CreateVm(vm=vm()))


def test_vm_counts_only_for_the_image_name_that_it_uses(named: ClusterState) -> None:
    counts = {key: views.image(record, named).used_by for key, record in named.images.items()}
    assert counts == {"tiny:1": 1, "tiny:2": 0, "disc:1": 0, "disc:2": 0}


def test_image_name_in_use_cannot_be_deleted_even_if_it_has_an_alias(named: ClusterState) -> None:
    _, outcome = propose(named, drop("1"))
    assert outcome.code is Code.FAILED_PRECONDITION
    assert "image tiny:1 is in use by 1 VM(s): web1" in outcome.message
    remaining = apply_all(named, drop("2"))
    assert propose(remaining, drop("1"))[1].code is Code.FAILED_PRECONDITION


def test_cdrom_image_name_cannot_be_deleted_until_it_is_ejected(named: ClusterState) -> None:
    state = apply_all(named, with_disc(named, "disc:1", DISC))
    assert propose(state, drop("1", "disc"))[1].code is Code.FAILED_PRECONDITION
    apply_all(state, drop("2", "disc"))
    apply_all(state, with_disc(state, ""), drop("1", "disc"))


def test_snapshot_keeps_its_cdrom_image_in_use(named: ClusterState) -> None:
    state = apply_all(named, with_disc(named, "disc:1", DISC))
    revision = state.vms["u1"].revision
    state = apply_all(state, c.CreateVmSnapshot(uuid="u1", expect_revision=revision, name="before"))
    state = apply_all(state, with_disc(state, ""), drop("2", "disc"))
    _, outcome = propose(state, drop("1", "disc"))
    assert "eject it and delete the snapshots with it (web1/before), first" in outcome.message
    copy = c.DropReplica(sha256=DISC, node="n1", confirmed=("n2", "n3"))
    assert "web1 on n1 needs image disc:1" in propose(state, copy)[1].message
    assert codec.decode(codec.encode(state)) == state


def test_clone_keeps_the_image_name_of_its_source_in_use(named: ClusterState) -> None:
    clone = vm("web2", "u2", clone_of="u1")
    ready = replace(named.vms["u1"], report=replace(vm().report, state=VmState.STOPPED))
    state = apply_all(replace(named, vms=named.vms.insert("u1", ready)), c.CreateVm(vm=clone))
    state = apply_all(
        state,
        c.CloneMade(uuid="u2"),
        c.DeleteVm(uuid="u1", stop_force=True, stop_timeout_seconds=0),
        c.RemoveVm(uuid="u1"),
    )
    assert "web2" in propose(state, drop("1"))[1].message


def test_deleted_name_that_a_vm_still_uses_cannot_get_other_content(named: ClusterState) -> None:
    """Older feature levels allowed such a name to be deleted."""
    state = apply_all(named, drop("1"), level=IMAGE_NAMES_LEVEL - 1)
    _, outcome = propose(state, c.PutImage(image=image("1", OTHER)))
    assert (outcome.code, outcome.field) == (Code.ALREADY_EXISTS, "version")
    assert "VM web1 uses an image tiny:1" in outcome.message
    assert "tiny:1" in apply_all(state, c.PutImage(image=image("1"))).images
    apply_all(state, c.PutImage(image=image("1", OTHER)), level=IMAGE_NAMES_LEVEL - 1)


@pytest.mark.parametrize("after", [(), (c.PutImage(image=image("1", OTHER)),)], ids=["gone", "new"])
def test_vm_command_conflicts_if_its_image_was_deleted_concurrently(
    base: ClusterState, after: tuple[c.Body, ...]
) -> None:
    state = apply_all(base, c.PutImage(image=image("2")), drop("1"), *after)
    assert propose(state, c.CreateVm(vm=vm()))[1].code is Code.CONFLICT
    state = apply_all(state, c.CreateVm(vm=replace(vm(), image="tiny:2")))
    assert propose(state, with_disc(state, "tiny:1", SHA))[1].code is Code.CONFLICT


def test_refusal_does_not_reveal_vms_of_other_tenants(base: ClusterState) -> None:
    """A tenant changes an image whose content is used by the VM of another tenant."""
    state = apply_all(base, c.CreateVm(vm=replace(vm(), tenant="theirs")))
    old = replace(state.images["tiny:1"], tenant="mine")
    state = replace(state, images=state.images.insert(old.key, old))
    assert propose(state, drop("1"))[1].message == "the content of image tiny:1 is in use"
    state = replace(state, images=state.images.remove(old.key))
    _, outcome = propose(state, c.PutImage(image=replace(image("1", OTHER), tenant="mine")))
    assert outcome.message == "image tiny:1 is taken: choose another version"
