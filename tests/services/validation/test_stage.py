"""The validation stage checks each request before any state is read."""

from __future__ import annotations

import math

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageRules
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from blixard.schema.methods import BY_KEY, METHODS, Effect
from blixard.services.registry import validate_request

W = WaitCondition
SHA = "ab" * 32
TOKEN = {"id": "0123456789ab", "name": "ci", "role": Role.VIEWER, "secret_sha256": SHA}
WAIT = {"name": "a", "timeout_seconds": 1.0}
IMAGE = {"name": "a", "version": "1"}


@pytest.mark.parametrize(
    ("request_", "field"),
    [
        (r.CreateVmRequest(spec=VmSpec(name="a")), "spec.image"),
        (r.CreateVmRequest(spec=VmSpec(image="a")), "spec.name"),
        (r.CreateVmRequest(spec=VmSpec(name="a", image="a", vcpus=513)), "spec.vcpus"),
        (r.UpdateVmRequest(spec=VmSpec(name="a"), update_mask=("vcpus",)), "spec.vcpus"),
        (r.UpdateVmRequest(spec=VmSpec(name="a"), update_mask=("name",)), "update_mask"),
        (r.ApplyVmRequest(spec=VmSpec(name="a", image="A")), "spec.image"),
        (r.ApplyVmRequest(spec=VmSpec(name="a", boot_order=("usb",))), "spec.boot_order"),
        (r.ApplyVmRequest(spec=VmSpec(name="a", boot_order=("disk", "disk"))), "spec.boot_order"),
        (r.ApplyVmRequest(spec=VmSpec(name="a"), stop_timeout_seconds=-1), "stop_timeout_seconds"),
        (r.StopVmRequest(name="a", timeout_seconds=86_401), "timeout_seconds"),
        (r.RestartVmRequest(name="a", timeout_seconds=-1), "timeout_seconds"),
        (r.CreateVmRequest(spec=VmSpec(name="a", image="a"), power=Power.PAUSED), "power"),
        (r.StartVmRequest(name="A"), "name"),
        (r.CreateVolumeRequest(name="a"), "size_mib"),
        (r.CreateVolumeRequest(name="A", size_mib=1), "name"),
        (r.ResizeVolumeRequest(name="a", size_mib=64 * 2**20 + 1), "size_mib"),
        (r.DeleteVolumeRequest(), "name"),
        (r.ApplyVolumeRequest(name="a", size_mib=1, absent=True), "size_mib"),
        (r.GetVolumeRequest(name="a", wait_seconds=-1), "wait_seconds"),
        (r.ApplyVmRequest(spec=VmSpec(name="a", disks=(DiskSpec(),))), "spec.disks[0].volume"),
        (
            r.ApplyVmRequest(
                spec=VmSpec(name="a", disks=tuple(DiskSpec(volume=f"a{n}") for n in range(17)))
            ),
            "spec.disks",
        ),
        (r.ApplyVmRequest(spec=VmSpec(name="a", cdrom="a:b:c")), "spec.cdrom"),
        (r.DeleteVmRequest(), "name"),
        (r.GetVmStatusRequest(name="a" * 10_000), "name"),
        (r.WaitVmRequest(**WAIT), "conditions"),  # type: ignore[arg-type]
        (r.WaitVmRequest(**WAIT, conditions=(W.CONSOLE,)), "console_text"),  # type: ignore[arg-type]
        (
            r.WaitVmRequest(**WAIT, conditions=(W.RUNNING,), console_text="x"),  # type: ignore[arg-type]
            "console_text",
        ),
        (
            r.WaitVmRequest(**WAIT, conditions=(W.CONSOLE,), console_text="a\nb"),  # type: ignore[arg-type]
            "console_text",
        ),
        (
            r.WaitVmRequest(**WAIT, conditions=(W.CONSOLE,), console_text="x" * 1025),  # type: ignore[arg-type]
            "console_text",
        ),
        (
            r.WaitVmRequest(name="a", conditions=(W.RUNNING,), timeout_seconds=math.nan),
            "timeout_seconds",
        ),
        (r.ReadVmConsoleRequest(name="a", tail_bytes=-1), "tail_bytes"),
        (r.ShareVmImageRequest(**IMAGE, path="a"), "path"),
        (r.ShareVmImageRequest(**IMAGE, path="/a\0"), "path"),
        (r.ShareVmImageRequest(**IMAGE, path="/a\ud800"), "path"),
        (r.ShareVmImageRequest(**IMAGE, path="/" + "a" * 4096), "path"),
        (r.ShareVmImageRequest(name="a", path="/a"), "version"),
        (r.UploadVmImageRequest(**IMAGE, size_bytes=-1), "size_bytes"),
        (r.UploadVmImageRequest(**IMAGE, sha256="ab"), "sha256"),
        (r.UploadVmImageRequest(**IMAGE, metadata={"a b": ""}), "metadata"),
        (r.UploadVmImageRequest(name="sha256", version="1"), "name"),
        (r.ApplyVmImageRequest(**IMAGE), "sha256"),
        (r.ApplyVmImageRequest(**IMAGE, absent=True, sha256="x"), "sha256"),
        (r.UploadVmImageRequest(**IMAGE, metadata={"db_password": "x"}), "metadata.db_password"),
        (r.UploadVmImageRequest(**IMAGE, metadata={"aws": "AKIA" + "A" * 16}), "metadata.aws"),
        (r.ShareVmImageRequest(**IMAGE, path="/a", metadata={"u": "s://u:p@h"}), "metadata.u"),
        (
            r.ApplyVmImageRequest(
                **IMAGE, sha256=SHA, metadata={"key": "-----BEGIN PRIVATE KEY-----"}
            ),
            "metadata.key",
        ),
        (
            r.UploadVmImageRequest(**IMAGE, metadata={f"k{i}": "v" * 1000 for i in range(17)}),
            "metadata",
        ),
        (r.PrefetchVmImageRequest(**IMAGE), "on"),
        (r.PrefetchVmImageRequest(**IMAGE, on=("../n1",)), "on"),
        (r.PinVmImageRequest(**IMAGE, on=("=a",)), "on"),
        (r.PinVmImageRequest(**IMAGE, on=("n1",) * 65), "on"),
        (r.ReplicateVmImageRequest(**IMAGE, replicas=1001), "replicas"),
        (r.DropVmImageCopyRequest(**IMAGE, node="N1"), "node"),
        (r.ListVmImageCopiesRequest(sha256="x"), "sha256"),
        (r.WatchImageTransfersRequest(version="1"), "name"),
        (r.SetImageRulesRequest(update_mask=("copies",)), "update_mask"),
        (
            r.SetImageRulesRequest(rules=ImageRules(replicas=0), update_mask=("replicas",)),
            "rules.replicas",
        ),
        (r.ApplyVmImageRequest(**IMAGE, sha256=SHA, placing_mask=("on",)), "placing_mask"),
        (r.GetVmImageRequest(), "name"),
        (r.GetVmImageRequest(name="a", version=":"), "version"),
        (r.DeleteVmImageRequest(name="a"), "version"),
        (r.CreateTokenRequest(**TOKEN | {"role": None}), "role"),  # type: ignore[arg-type]
        (r.CreateTokenRequest(**TOKEN | {"name": ""}), "name"),  # type: ignore[arg-type]
        (r.CreateTokenRequest(**TOKEN | {"name": "x" * 129}), "name"),  # type: ignore[arg-type]
        (r.CreateTokenRequest(**TOKEN | {"id": "x"}), "id"),  # type: ignore[arg-type]
        (r.CreateTokenRequest(**TOKEN | {"secret_sha256": "x"}), "secret_sha256"),  # type: ignore[arg-type]
        (r.CreateTokenRequest(**TOKEN | {"ttl_seconds": -1}), "ttl_seconds"),  # type: ignore[arg-type]
        (r.RevokeTokenRequest(), "id"),
        (r.VerifyVmImageRequest(name="a"), "version"),
        (r.ExportVmImageRequest(name="a"), "version"),
        (r.FetchVmImageRequest(**IMAGE), "url"),
        (r.FetchVmImageRequest(**IMAGE, url="http://h/a"), "sha256"),
        (r.FetchVmImageRequest(**IMAGE, url="https://u:p@h/a"), "url"),
        (r.FetchVmImageRequest(name="a", url="https://h/a"), "version"),
        (r.FetchVmImageRequest(**IMAGE, url="https://h/a", sha256="ab"), "sha256"),
    ],
)
def test_invalid_request_names_its_field(request_: Value, field: str) -> None:
    with pytest.raises(BlixardError) as caught:
        validate_request(request_)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)


@pytest.mark.parametrize(
    "request_",
    [
        r.GetVmImageRequest(sha256=SHA),
        r.ApplyVmImageRequest(**IMAGE, absent=True),
        r.WaitVmRequest(**WAIT, conditions=(W.CONSOLE, W.RUNNING), console_text="x"),  # type: ignore[arg-type]
        r.CreateTokenRequest(**TOKEN),  # type: ignore[arg-type]
        r.ShareVmImageRequest(**IMAGE, path="/srv/ä b.qcow2"),
        r.FetchVmImageRequest(**IMAGE, url="https://h/a"),
        r.FetchVmImageRequest(**IMAGE, url="http://h/a", sha256=SHA),
    ],
)
def test_valid_request_passes(request_: Value) -> None:
    validate_request(request_)


# An archive describes the VM to import, and there is only one platform to raise.
VALID_WHEN_EMPTY = {
    *("VmService/ImportVm", "ClusterService/RaisePlatform"),
    "ClusterService/BalanceCluster",  # no limit on the number of migrations
    "ClusterService/SetHaArmed",  # arms, which is the state of a new cluster
    "ClusterService/EndFailoverWait",  # applies to all missing hosts
    "ClusterService/DeclareLost",  # declares nothing
    "ClusterService/SetRestorePause",  # pauses, which deletes nothing
    "ClusterService/SetVmRetention",  # no retention, as in a new cluster
    "VmService/DeleteVmBackups",  # without backups, it only frees space
}
CHANGES = {m.key for m in METHODS if m.effect is Effect.REPLICATED} - VALID_WHEN_EMPTY


@pytest.mark.parametrize("key", sorted(CHANGES))
def test_empty_change_request_is_refused(key: str) -> None:
    with pytest.raises(BlixardError) as caught:
        validate_request(BY_KEY[key].request())
    assert caught.value.code is Code.INVALID_ARGUMENT
