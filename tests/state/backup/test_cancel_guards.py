"""The cancellation of a live copy discards only the disks that it may discard."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_commands import NoteVmBackups
from blixard.model.replicated.live_copy import (
    CancelLiveCopy,
    LiveCopy,
    ReplacedVm,
    ReturningSettings,
)
from blixard.model.replicated.pools import DropPool, PutPool
from blixard.model.replicated.records import VmReport
from blixard.state.backup.live_copies import as_replaced
from blixard.state.replay_levels import ACTIVITIES_LEVEL
from tests.support.clusters.records import accepted, nas, refusal, state_with, vm, volume

COPY = LiveCopy("copy", LiveCopyStatus(), {"store": "nas", "backup": "b1"}, volumes=("data",))
CANCEL = CancelLiveCopy("web", "copy")


@pytest.mark.parametrize(
    ("protected", "code"),
    [("web", Code.FAILED_PRECONDITION), ("data", Code.FAILED_PRECONDITION), ("not-copied", None)],
)
def test_cancellation_respects_deletion_protection(protected: str, code: Code | None) -> None:
    names = ("data", "not-copied")
    web = vm("web", *names, live_copy=COPY, spec={"deletion_protection": protected == "web"})
    volumes = (volume(name, deletion_protection=name == protected) for name in names)
    assert refusal(state_with(web, *volumes), CANCEL) is code


def test_cancellation_waits_for_a_clone_that_reads_the_vm() -> None:
    clone = vm("clone", clone_of="web", report=VmReport())
    assert refusal(state_with(vm(live_copy=COPY), clone), CANCEL) is Code.FAILED_PRECONDITION


def test_cancellation_kills_and_deletes_a_new_vm() -> None:
    web = accepted(state_with(vm(live_copy=COPY)), CANCEL).vms["web"]
    assert (web.deleting, web.stop_force, web.revision) == (True, True, 2)


def test_cancellation_of_a_takeover_keeps_the_vm_and_its_volumes() -> None:
    web = vm("web", "data", live_copy=replace(COPY, is_takeover=True))
    state = accepted(state_with(web, volume()), CANCEL)
    assert not state.vms["web"].deleting
    assert state.vms["web"].spec.disks == web.spec.disks
    assert state.volumes["data"].revision == 2


@pytest.mark.parametrize(
    ("fields", "store", "code"),
    [
        ({}, "nas", Code.FAILED_PRECONDITION),
        ({}, "other", None),
        ({"deleting": True}, "nas", None),
    ],
)
def test_backup_is_in_use_until_the_cancellation(
    fields: dict[str, Any], store: str, code: Code | None
) -> None:
    deletion = NoteVmBackups("deleted", store, name="web", tenant="default", backups=("b1",))
    assert refusal(state_with(vm(live_copy=COPY, **fields), vm("other")), deletion) is code


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (DropPool("nas"), Code.FAILED_PRECONDITION),
        (PutPool(nas().spec, nas().id, expect_revision=1), None),
        (PutPool(replace(nas().spec, nodes=("n2",)), nas().id, 1), Code.FAILED_PRECONDITION),
    ],
)
def test_pool_with_the_replaced_disks_stays_on_the_node(body: c.Body, code: Code | None) -> None:
    web = vm(live_copy=replace(COPY, replaced=ReplacedVm(b"", pool="nas")))
    assert refusal(state_with(web, level=ACTIVITIES_LEVEL), body) is code
    assert refusal(state_with(web, level=ACTIVITIES_LEVEL - 1), body) is None
    assert refusal(state_with(vm()), body) is None


def test_replaced_vm_returns_with_the_planned_settings() -> None:
    earlier = vm(spec={"security_groups": ("deleted",)})
    web = vm(live_copy=replace(COPY, replaced=as_replaced(state_with(), earlier, ())))
    settings = ReturningSettings(nics=(), network_config="", security_groups=(), disks=())
    returned = accepted(state_with(web), replace(CANCEL, settings=settings)).vms["web"]
    assert returned.spec.security_groups == ()


def test_backup_that_a_live_restore_reads_can_be_verified() -> None:
    note = NoteVmBackups("verified", "nas", name="web", tenant="default", backups=("b1",))
    assert refusal(state_with(vm(live_copy=COPY)), note) is None
