"""UUIDs and sealed secrets that are generated when a command is proposed."""

from __future__ import annotations

import os

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.image import ImageFormat
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.secret import user_data_of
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


def no_randomness(size: int) -> bytes:
    raise AssertionError(f"{size} bytes of randomness were requested")


def created(vm: VmRecord) -> c.CreateVm:
    body = with_generated_values(c.CreateVm(vm=vm, volumes=VOLUMES), BOX, os.urandom)
    assert isinstance(body, c.CreateVm)
    return body


def test_vm_change_needs_no_randomness() -> None:
    stop = c.ChangeVm(uuid="u", expect_revision=1, spec=VmSpec())
    assert with_generated_values(stop, BOX, no_randomness) is stop


def test_new_vm_and_volumes_get_unique_uuids_and_user_data_is_sealed() -> None:
    command = created(VM)
    assert len({command.vm.uuid, *(volume.uuid for volume in command.volumes)} - {""}) == 3
    assert "a secret" not in repr(command)
    assert command.vm.sealed_user_data is not UNSET
    assert BOX.open(command.vm.sealed_user_data, user_data_of(command.vm.uuid)) == "a secret"


def test_user_data_of_a_clone_is_sealed_again_for_its_uuid() -> None:
    source = created(VM).vm
    clone = created(replace(source, uuid="", clone_of=source.uuid)).vm
    assert clone.sealed_user_data is not UNSET
    assert BOX.open(clone.sealed_user_data, user_data_of(clone.uuid)) == "a secret"
