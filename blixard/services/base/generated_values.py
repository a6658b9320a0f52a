"""Adds UUIDs and encrypted secrets to a command before it is proposed.

Both need randomness. Adding them here keeps the functions that plan commands deterministic.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.secret import user_data_of
from blixard.model.volume import VolumeRecord
from blixard.security.secretbox import SecretBox

RandomBytes = Callable[[int], bytes]


def with_generated_values(body: c.Body, secrets: SecretBox, random: RandomBytes) -> c.Body:
    """Return the command with an ID for each new resource and with user-data encrypted."""
    match body:
        case c.CreateVolume():
            return replace(body, volume=_with_volume_uuid(body.volume, random))
        case c.CreateVm() | c.ImportVm():
            volumes = tuple(_with_volume_uuid(volume, random) for volume in body.volumes)
            return replace(body, vm=_with_vm_values(body.vm, secrets, random), volumes=volumes)
        case c.ChangeVm() if body.volumes or body.user_data is None:
            volumes = tuple(_with_volume_uuid(volume, random) for volume in body.volumes)
            return _with_encrypted_user_data(replace(body, volumes=volumes), secrets)
        case c.BeginMigration() | c.BeginPlan():
            return replace(body, operation=replace(body.operation, id=random(4).hex()))
    return body


def _with_volume_uuid(volume: VolumeRecord, random: RandomBytes) -> VolumeRecord:
    return replace(volume, uuid=volume.uuid or generate_uuid(random))


def _with_vm_values(vm: VmRecord, secrets: SecretBox, random: RandomBytes) -> VmRecord:
    vm_uuid = vm.uuid or generate_uuid(random)
    text = vm.spec.user_data
    if vm.sealed_user_data is not UNSET:
        assert vm.clone_of is not UNSET, (
            "only a clone arrives with encrypted user-data, which is its source's"
        )
        text = secrets.open(vm.sealed_user_data, user_data_of(vm.clone_of))
    sealed = secrets.seal(text, user_data_of(vm_uuid)) if text else UNSET
    return replace(vm, uuid=vm_uuid, spec=replace(vm.spec, user_data=""), sealed_user_data=sealed)


def _with_encrypted_user_data(body: c.ChangeVm, secrets: SecretBox) -> c.ChangeVm:
    if body.user_data is not None or not body.spec.user_data:
        return body
    sealed = secrets.seal(body.spec.user_data, user_data_of(body.uuid))
    return replace(body, spec=replace(body.spec, user_data=""), user_data=sealed)


def generate_uuid(random: RandomBytes) -> str:
    """Return a new UUID. Handlers that create files before proposing call this directly."""
    return str(uuid.UUID(bytes=random(16), version=4))
