"""The cases for the dialogs of backups, schedules, images and volumes."""

from __future__ import annotations

import hashlib
import shutil
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path
from threading import Thread
from typing import Any

from playwright.sync_api import Page

from blixard.hypervisor.fake.volumes import create_volume
from blixard.hypervisor.host.layout import Layout
from blixard.model.pool import PoolSpec
from blixard.model.schedule import BackupScheduleSpec, Retention
from blixard.model.vm import DiskSpec, VmSpec, WaitCondition
from tests.support.storage.orphans import ORPHAN_UUID
from tests.support.vm.foreign_vms import TPM_STATE
from tests.support.waiting import wait_until
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import row
from tests.web.equivalents.case import Case, Rounds, scenario
from tests.web.equivalents.faults import SLOW_IMAGE, SLOW_VM
from tests.web.equivalents.vm_scenarios import create_vms


def add_image(cluster: WebCluster, directory: Path, name: str, content: bytes = b"") -> None:
    """Upload the image ``NAME:1`` to ``n1``."""
    (directory / name).write_bytes(content or name.encode().ljust(4096, b"\0"))
    cluster.client.upload_image(directory / name, name, "1")


@scenario(
    "backup.create backup.restore backup.restore-disk backup.verify backup.drill backup.delete "
    "backup-store.init"
)
def backups(cluster: WebCluster, directory: Path) -> Rounds:
    client = cluster.client
    client.set_pool(PoolSpec(name="spare", path=str(directory.parent), plain_directory=True))
    create_vms(cluster, "save copy discard", labels={"from": "backup"})
    create_vms(cluster, "replace", running=False)
    ids = {
        name: client.backup_vm(name, store="nas").id
        for name in ("save", "copy", "discard", "replace")
    }
    client.backup_vm("discard", store="nas")
    client.update_vm(VmSpec(name="replace", vcpus=3))

    def case(kind: str, vm: str, item: str, fields: dict[str, Any], expected: Any) -> Case:
        menu = f"Actions for the backup {ids[vm]}"
        return Case(kind, f"/vms/{vm}/backups", [(menu, item)], fields, expected, has_ids=True)

    copy = {
        "new_name": "restored",
        "node": "n2",
        "pool": "spare",
        "labels_from_backup": True,
        "power": True,
    }
    labels = {"from": "backup"}
    copied = {"vm/restored": {"node": "n2", "state": "running", "labels": labels, "pool": "spare"}}
    replace = {"replace": "replace", "confirmation": "replace"}
    saved = {"backups/save": {"incremental": [False, False]}}
    initialized = {"store/usb": {"initialized": True}}
    yield [
        Case("backup.create", "/vms/save/backups", ["Back up now"], {"full": True}, saved),
        case("backup.restore", "copy", "Restore", copy, copied),
        case("backup.restore", "replace", "Restore", replace, {"vm/replace": {"vcpus": 1}}),
        case(
            "backup.restore-disk",
            "copy",
            "Copy a disk to a volume",
            {"volume": "rescue", "node": "n2", "pool": "spare"},
            {"volume/rescue": {"node": "n2", "pool": "spare"}},
        ),
        case("backup.verify", "copy", "Verify", {}, {}),
        case("backup.drill", "save", "Run a restore drill", {"command": "sh -c 'exit 0'"}, {}),
        case(
            "backup.delete", "discard", "Delete", {}, {"backups/discard": {"incremental": [True]}}
        ),
        Case("backup-store.init", "/backups/stores", ["Initialize usb"], {}, initialized),
    ]


@scenario("schedule.create schedule.edit schedule.pause schedule.prune schedule.delete")
def schedules(cluster: WebCluster, _directory: Path) -> Rounds:
    client = cluster.client
    create_vms(cluster, "pruned")
    # A schedule backs up at once whenever it gets a new interval.
    taken = {""}
    for seconds in (3600, 7200):
        spec = BackupScheduleSpec(name="prune", vms=("pruned",), every_seconds=seconds, store="nas")
        client.set_backup_schedule(spec)
        wait_until(lambda: client.backup_schedule("prune").vms[0].backup not in taken)
        taken.add(client.backup_schedule("prune").vms[0].backup)
    keep_one = BackupScheduleSpec(name="prune", keep=Retention(last=1), paused=True)
    client.set_backup_schedule(keep_one, update_mask=["keep", "paused"])
    for name in ("edit", "pause", "delete"):
        weekly: dict[str, Any] = {
            "at": ("02:30",),
            "weekdays": ("sun",),
            "keep": Retention(daily=3),
        }
        client.set_backup_schedule(
            BackupScheduleSpec(name=name, labels={"a": "b"}, store="nas", **weekly)
        )

    def case(name: str, item: str, fields: dict[str, Any], expected: Any) -> Case:
        steps = [(f"Actions for {name}", item)]
        return Case(f"schedule.{name}", "/backups/schedules", steps, fields, expected)

    new = {
        "spec.name": "new",
        "spec.selection": "labels",
        "spec.labels": "tier=1",
        "spec.store": "nas",
        "spec.at": "14:30, 03:00",
        "spec.weekdays": "mon-fri",
        "spec.time_zone": "Europe/Berlin",
        "spec.drill.every_seconds": "7",
        "spec.drill.command": "sh -c 'exit 0'",
    }
    created = {"schedule/new": {"at": ["03:00", "14:30"], "keep": {"daily": 7}}}
    edit = {
        "spec.selection": "vms",
        "spec.vms": "x, y",
        "spec.weekdays": "",
        "spec.keep.daily": "0",
    }
    edited = {"schedule/edit": {"vms": ["x", "y"], "weekdays": [], "keep": {"daily": 0}}}
    yield [
        Case("schedule.create", "/backups/schedules", ["Create schedule"], new, created),
        case("edit", "Edit", edit, edited),
        case("pause", "Pause", {}, {"schedule/pause": {"paused": True}}),
        case("prune", "Prune", {}, {"backups/pruned": {"incremental": [True]}}),
        case("delete", "Delete", {}, {"schedule/delete": None}),
    ]
    yield [case("pause", "Resume", {}, {"schedule/pause": {"paused": False}})]


@scenario(
    "image.upload image.fetch image.placement image.delete image.drop-replica image.cancel-transfer"
)
def images(cluster: WebCluster, directory: Path) -> Rounds:
    client = cluster.client
    for name in ("placed", "deleted", "dropped"):
        add_image(cluster, directory, name)
    add_image(cluster, directory, "slow", SLOW_IMAGE)
    for name in ("placed", "dropped", "slow"):
        client.pin_image(name, "1", ["n2"])
    wait_until(lambda: all("n2" in client.image(name).holders for name in ("placed", "dropped")))
    client.unpin_image("dropped", "1")
    upload, download = directory / "it's a disk.img", directory / "published.img"
    upload.write_bytes(b"uploaded".ljust(4096, b"\0"))
    download.write_bytes(b"fetched".ljust(4096, b"\0"))
    checksum = hashlib.sha256(download.read_bytes()).hexdigest()

    def case(kind: str, name: str, step: Any, fields: dict[str, Any], expected: Any) -> Case:
        route = "/images" if kind in ("image.upload", "image.fetch") else f"/images/{name}/1"
        return Case(
            kind, route, [step], fields, {f"image/{name}": expected}, has_ids="url" in fields
        )

    uploaded = {"size_bytes": upload, "name": "uploaded", "version": "13.10", "tenant": "shared"}
    pins = {"placing.replicas": "2", "pin-n2": False, "pin-n3": True}
    placed = {"placing": {"replicas": 2, "pins": ["n3"]}, "holders": ["n1", "n2", "n3"]}
    cancel, cancelled = "Cancel the transfer of slow:1", {"transfer/slow:1": {"phase": "cancelled"}}
    with HTTPServer(
        ("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=directory)
    ) as web:
        Thread(target=web.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{web.server_port}/{download.name}"
        fetched = {"url": url, "checksum": checksum, "name": "fetched", "version": "1"}
        try:
            yield [
                case("image.upload", "uploaded", "Upload image", uploaded, {"version": "13.10"}),
                case("image.fetch", "fetched", "Fetch from URL", fetched, {"sha256": checksum}),
                case("image.placement", "placed", ("Actions", "Replicas and pins"), pins, placed),
                case("image.delete", "deleted", ("Actions", "Delete"), {}, None),
                case("image.drop-replica", "dropped", "replica on n2", {}, {"holders": ["n1"]}),
                Case("image.cancel-transfer", "/images/slow/1", [cancel], {}, cancelled),
            ]
        finally:
            web.shutdown()
    client.delete_image("slow", "1")


@scenario("image.pull")
def image_pull(_cluster: WebCluster, _directory: Path) -> Rounds:
    pulled = {"image/pulled": {"version": "13.10", "tenant": "shared"}}
    yield [Case("image.pull", "/images", ["Pull from catalogue"], {}, pulled)]


@scenario("image.rules")
def image_rules(_cluster: WebCluster, _directory: Path) -> Rounds:
    for streaming, days in ((True, 7), (False, 0)):
        fields = {"rules.streaming": streaming, "rules.unused_days": str(days)}
        rules = {"streaming": streaming, "unused_days": days, "replicas": 1}
        yield [Case("image.rules", "/images", ["Rules"], fields, {"image_rules": rules})]


@scenario("volume.create volume.resize volume.move volume.delete")
def volumes(cluster: WebCluster, _directory: Path) -> Rounds:
    for name in ("grown", "deleted", "moved"):
        cluster.client.create_volume(name, 64)

    def case(kind: str, name: str, step: Any, fields: dict[str, Any], expected: Any) -> Case:
        return Case(kind, "/volumes", [step], fields, {f"volume/{name}": expected})

    new = {"name": "new", "size_mib": "0.5", "tenant": "acme"}
    grow, delete = ("Actions for grown", "Grow"), ("Actions for deleted", "Delete")
    yield [
        case("volume.create", "new", "Create volume", new, {"seen_mib": 512, "tenant": "acme"}),
        case("volume.resize", "grown", grow, {"size_mib": "2"}, {"seen_mib": 2048}),
        case(
            "volume.move",
            "moved",
            ("Actions for moved", "Change the host"),
            {"node": "n2"},
            {"node": "n2"},
        ),
        case("volume.delete", "deleted", delete, {"confirmation": "deleted"}, None),
    ]


@scenario("backup.restore vm.cancel-copy")
def live_restore(cluster: WebCluster, _directory: Path) -> Rounds:
    cluster.client.init_vm_backup_store("nas")
    create_vms(cluster, SLOW_VM, running=False)
    backup = cluster.client.backup_vm(SLOW_VM, store="nas")
    page, confirmed = f"/vms/{SLOW_VM}", {"confirmation": SLOW_VM}
    running, stopped = ({f"vm/{SLOW_VM}": {"state": state}} for state in ("running", "stopped"))
    menu = (f"Actions for the backup {backup.id}", "Restore")
    fields = {"replace": "replace", "live": True, **confirmed}
    yield [Case("backup.restore", f"{page}/backups", [menu], fields, running, has_ids=True)]
    yield [Case("vm.cancel-copy", page, ["Cancel the copy"], confirmed, stopped)]


@scenario("backup.restore-firmware vm.recreate-firmware")
def lost_firmware(cluster: WebCluster, directory: Path) -> Rounds:
    client = cluster.client

    def lose_tpm(name: str) -> None:
        uuid = client.create_vm(VmSpec(name=name, image="base", tpm=True), on_node="n1").uuid
        client.wait_vm(name, [WaitCondition.DEFINED])
        path = Layout(cluster.data_dir("n1")).vm(uuid).tpm_state
        path.write_bytes(TPM_STATE)
        client.backup_vm(name, store="nas")
        path.write_bytes(b"")
        client.start_vm(name)
        wait_until(lambda: client.vm(name).status.state.value == "failed", "the start has failed")

    for store in ("nas", "usb"):  # The cluster chooses only if it can read all stores.
        client.init_vm_backup_store(store)
    lose_tpm("sealed")
    lose_tpm("blank")
    stopped = {"state": "stopped"}
    yield [
        Case(
            "backup.restore-firmware",
            "/vms/sealed",
            ["Restore firmware state"],
            {},
            {"vm/sealed": stopped},
        ),
        Case(
            "vm.recreate-firmware",
            "/vms/blank",
            ["Recreate firmware state"],
            {"confirmation": "blank"},
            {"vm/blank": stopped},
        ),
    ]


@scenario("vm.recreate-disk")
def lost_disks(cluster: WebCluster, _directory: Path) -> Rounds:
    client = cluster.client
    client.create_vm(VmSpec(name="db", image="base", disks=(DiskSpec("data", 8),)), on_node="n1")
    client.wait_vm("db", [WaitCondition.DEFINED])
    wait_until(lambda: client.volume("data").seen_mib, "the volume exists")
    path = Layout(cluster.data_dir("n1")).volume(client.volume("data").uuid)
    path.unlink()
    client.start_vm("db")
    wait_until(lambda: client.vm("db").status.state.value == "failed", "the start has failed")
    recreated = {"volume/data": {"lost": False}, "vm/db": {"state": "stopped"}}
    yield [
        Case("vm.recreate-disk", "/vms/db", ["Recreate disk"], {"confirmation": "db"}, recreated)
    ]


@scenario("unused.adopt unused.delete")
def unused_data(cluster: WebCluster, _directory: Path) -> Rounds:
    client, layout = cluster.client, Layout(cluster.data_dir("n1"))

    def case(kind: str, uuid: str, button: str, fields: Any, expected: Any) -> Case:
        def press(page: Page) -> None:
            row(page, "Unused data", ids[uuid]).get_by_role("button", name=button).click()

        steps = (("Actions", "Unused data"), press)
        return Case(kind, "/hosts/n1", steps, fields, expected, has_ids=True)

    wanted, useless = (f"{ORPHAN_UUID[:-1]}{digit}" for digit in "12")
    for uuid in (wanted, useless):
        create_volume(layout.volume(uuid), 8 << 20)
    ids = {entry.uuid: entry.id for entry in client.unused_data(node="n1").entries}
    adopted = {"volume/rescued": {"size_mib": 8}, f"orphan/{wanted}": None}
    yield [
        case("unused.adopt", wanted, "Adopt", {"new_name": "rescued"}, adopted),
        case("unused.delete", useless, "Delete", {}, {f"orphan/{useless}": None}),
    ]
    client.delete_volume("rescued")


@scenario("vm.keep-disks pool.accept-empty")
def replaced_storage(cluster: WebCluster, directory: Path) -> Rounds:
    client, drive = cluster.client, directory.parent / "drive"
    drive.mkdir(exist_ok=True)
    client.set_pool(PoolSpec(name="drive", path=str(drive), plain_directory=True, nodes=("n1",)))
    client.create_volume("gone", 8, pool="drive")
    wait_until(lambda: client.volume("gone").seen_mib, "the volume exists")
    shutil.rmtree(next(drive.glob(f"*/volumes/{client.volume('gone').uuid}*")).parent.parent)
    client.init_vm_backup_store("nas")
    client.create_vm(VmSpec(name="db", image="base"), on_node="n1")
    client.wait_vm("db", [WaitCondition.DEFINED])
    client.backup_vm("db", store="nas")
    marker = Layout(cluster.data_dir("n1")).capture_marker(f"vm-{client.vm('db').uuid}")
    marker.write_text("1\n")  # older than the backup, as after a rollback of the storage
    client.start_vm("db")
    wait_until(lambda: client.vm("db").status.state.value == "failed", "the start has failed")
    wait_until(lambda: client.pool("drive").nodes[0].empty, "the drive is empty")
    accept = [("Actions for drive", "Accept the empty drive on n1")]
    yield [
        Case("vm.keep-disks", "/vms/db", ["Keep the older"], {"confirmation": "db"}, {}),
        Case(
            "pool.accept-empty",
            "/pools",
            accept,
            {"confirmation": "drive"},
            {"volume/gone": {"lost": True}},
        ),
    ]
    assert not client.vm("db").status.rolled_back
    client.delete_volume("gone")
    wait_until(lambda: not client.pool("drive").disks, "the pool is empty")
    client.delete_pool("drive")
