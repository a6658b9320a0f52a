"""What is drawn when a decision is proposed, and that most draw nothing."""

from __future__ import annotations

import os

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.image import ImageFormat
from blixard.model.record import VmRecord
from blixard.model.secret import user_data_of
from blixard.model.vm import VmSpec
from blixard.model.volume import VolumeRecord
from blixard.security.secretbox import SecretBox
from blixard.services.base.generated_values import with_generated_values

BOX = SecretBox(bytes(32))
VM = VmRecord(
    name="web1",
    uuid="",
    spec=VmSpec(name="web1", user_data="a secret"),
    node="n1",
    image="tiny:1",
    image_sha256="",
    image_format=ImageFormat.RAW,
    disk_bytes=1,
)
VOLUMES = tuple(VolumeRecord(name=name, uuid="", node="n1", size_mib=1) for name in "ab")


def refuse(size: int) -> bytes:
    raise AssertionError(f"{size} bytes were drawn")


def created(vm: VmRecord) -> c.CreateVm:
    body = with_generated_values(c.CreateVm(vm=vm, volumes=VOLUMES), BOX, os.urandom)
    assert isinstance(body, c.CreateVm)
    return body


def test_an_order_draws_nothing() -> None:
    stop = c.ChangeVm(uuid="u", expect_revision=1, spec=VmSpec())
    assert with_generated_values(stop, BOX, refuse) is stop


def test_what_is_new_has_a_uuid_of_its_own_and_its_secret_in_a_box() -> None:
    made = created(VM)
    assert len({made.vm.uuid, *(volume.uuid for volume in made.volumes)} - {""}) == 3
    assert "a secret" not in repr(made)
    assert made.vm.sealed_user_data is not UNSET
    assert BOX.open(made.vm.sealed_user_data, user_data_of(made.vm.uuid)) == "a secret"


def test_the_secret_of_a_clone_is_sealed_anew_for_it() -> None:
    source = created(VM).vm
    made = created(replace(source, uuid="", clone_of=source.uuid)).vm
    assert made.sealed_user_data is not UNSET
    assert BOX.open(made.sealed_user_data, user_data_of(made.uuid)) == "a secret"
