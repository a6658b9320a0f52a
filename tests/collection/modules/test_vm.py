"""The module blixard_vm: idempotence, check mode, waiting, volumes and replication."""

from __future__ import annotations

from typing import Any

from blixard.model import io_limits
from tests.collection.modules.conftest import SMALL, Task, names
from tests.support.programs.daemon import DaemonProcess


def test_one_task_creates_updates_and_then_changes_nothing(task: Task) -> None:
    results = [task("vm", name="a", vcpus=count, **SMALL) for count in (1, 1, 2, 2)]
    assert [result["changed"] for result in results] == [True, False, True, False]
    assert [result["vm"]["spec"]["vcpus"] for result in results] == [1, 1, 2, 2]
    assert len({result["vm"]["uuid"] for result in results}) == len(names(task)) == 1


def test_invalid_change_fails_and_names_the_option(task: Task) -> None:
    task("vm", name="a", disk=8, **SMALL)
    result = task("vm", fails=True, name="a", disk=4)
    assert result["msg"].startswith("disk: ")
    assert result["error"]["field"] == "spec.disk_mib"
    assert "_mib" not in task("vm", fails=True, name="a", memory=256, max_memory=128)["msg"]


def test_cluster_defaults_are_not_a_change_in_check_mode(task: Task) -> None:
    options = {"name": "a", "image": "tiny", "nics": [{"network": "nat"}], "user_data": "#!/bin/sh"}
    assert task("vm", **options)["vm"]["spec"]["nics"][0]["mac"]
    assert not task("vm", check=True, **options)["changed"]


def test_cloud_init_can_be_added_to_an_existing_vm(task: Task) -> None:
    assert not task("vm", name="a", **SMALL)["vm"]["user_data_sha256"]
    assert task("vm", name="a", user_data="#cloud-config\n{}")["vm"]["user_data_sha256"]


def test_task_waits_for_the_address_and_the_state(task: Task) -> None:
    started = task("vm", name="a", state="started", wait_for=["address"], **SMALL)
    assert started["vm"]["status"]["addresses"]
    assert task("vm", name="a", state="stopped")["vm"]["status"]["state"] == "stopped"
    task("vm", name="a", state="absent")
    assert names(task) == []


def test_check_mode_returns_the_planned_vm(task: Task) -> None:
    options = {"name": "a", "tenant": "acme", "user_data": "#!/bin/sh\n# hush"}
    planned = task("vm", check=True, **options, **SMALL)["vm"]
    outline = task("vm", check=True, **options, image="later:1")["vm"]
    created = task("vm", **options, **SMALL)["vm"]
    for key in ("spec", "node", "tenant", "image_sha256"):
        assert planned[key] == created[key]
    assert planned["uuid"] == "" and "hush" not in str([planned, outline])
    assert outline.keys() == created.keys()
    assert all(outline[part].keys() == created[part].keys() for part in ("spec", "status"))


def test_a_detached_volume_can_be_deleted_at_once(task: Task, daemon: DaemonProcess) -> None:
    vm = task("vm", name="a", state="started", disks=[{"volume": "slow", "size": 8}], **SMALL)["vm"]
    (daemon.root / vm["uuid"]).write_text("1")
    assert "warnings" not in task("vm", name="a", disks=[])
    assert task("volume", name="slow", state="absent")["changed"]


def test_volume_that_the_guest_does_not_release_causes_a_warning(
    task: Task, daemon: DaemonProcess
) -> None:
    vm = task("vm", name="a", state="started", disks=[{"volume": "kept", "size": 8}], **SMALL)["vm"]
    (daemon.root / vm["uuid"]).write_text("1000")
    assert "may still hold" in task("vm", name="a", disks=[], wait_timeout=0.1)["warnings"][0]
    strict = task("vm", fails=True, name="a", wait_for=["detached"], wait_timeout=0.1)
    assert strict["error"]["code"] == "deadline_exceeded"


def test_a_failed_change_fails_each_run_until_it_is_applied(
    task: Task, daemon: DaemonProcess
) -> None:
    task("vm", name="a", state="started", **SMALL)
    uuid = task("volume", name="misplaced", size=1)["volume"]["uuid"]
    (file,) = daemon.data_dir.rglob(f"{uuid}.qcow2")
    hidden = file.rename(daemon.root / "misplaced")
    attach = {"name": "a", "disks": [{"volume": "misplaced"}]}
    for _ in range(2):
        assert "is missing" in task("vm", fails=True, **attach)["msg"]
    assert "is missing" in task("vm", name="a", state="started")["warnings"][0]
    hidden.rename(file)
    assert [task("vm", wait_for=["applied"], **attach)["changed"] for _ in range(2)] == [
        True,
        False,
    ]
    task("vm", name="a", disks=[])
    task("volume", name="misplaced", state="absent", wait_for_move=True)


def test_volumes_are_listed_by_their_vm(task: Task) -> None:
    task("vm", name="a", disks=[{"volume": "its", "size": 1}], **SMALL)
    task("volume", name="spare", size=1)
    assert [volume["name"] for volume in task("volume_info", vm="a")["volumes"]] == ["its"]
    assert [volume["name"] for volume in task("volume_info", name="spare")["volumes"]] == ["spare"]
    task("volume", name="spare", state="absent")


def test_protect_is_idempotent_and_reports_why_there_is_no_replica(task: Task) -> None:
    vm = task("vm", name="a", protect={"copies": 1, "every": "1m"}, **SMALL)["vm"]
    assert vm["spec"]["protect"] == {"copies": 1, "every_seconds": 60}
    assert vm["status"]["protection"]["late"]
    assert vm["status"]["protection"]["message"] == "no other node can store a replica"
    assert not task("vm", name="a", protect={"every": 60})["changed"]
    assert task("vm", fails=True, name="a", protect={"every": "2d"})["msg"].startswith(
        "protect.every: "
    )
    assert task("vm", name="a", protect={"copies": 0})["vm"]["status"]["protection"] is None
    assert not task("vm", name="a", protect={"copies": 0})["changed"]


def test_quiescing_is_set_separately_for_replicas_and_backups(task: Task) -> None:
    spec = task("vm", name="a", **SMALL)["vm"]["spec"]
    assert (spec["quiesce_replicas"], spec["quiesce_backups"]) == ("never", "auto")
    planned = task("vm", check=True, name="a", quiesce_backups="never")
    assert "quiesce_backups: never" in planned["diff"]["after"]
    assert task("vm", name="a", quiesce_backups="never")["changed"]
    spec = task("vm", name="a", quiesce_replicas="auto")["vm"]["spec"]
    assert (spec["quiesce_replicas"], spec["quiesce_backups"]) == ("auto", "never")
    assert not task("vm", name="a", quiesce_replicas="auto")["changed"]
    assert task("vm", name="a", quiesce_replicas="never")["changed"]


def test_options_of_a_disk_are_set_and_reset(task: Task) -> None:
    plain = {"volume": "a-tmp", "size": 1}
    disk = plain | {"backup": False, "replicate": False, "rate_limit": "1GiB", "iops_limit": 50}
    task("vm", name="a", disks=[plain | {"pool": "default", "backup": True}], **SMALL)
    assert "backup: false" in task("vm", check=True, name="a", disks=[disk])["diff"]["after"]
    (stored,) = task("vm", name="a", disks=[disk])["vm"]["spec"]["disks"]
    fields = ("backup", "replicate", "limit_mib_per_second", "limit_iops")
    assert [stored[field] for field in fields] == [False, False, 1024, 50]
    for same in (disk | {"pool": "default"}, stored):
        assert not task("vms", vms=[{"name": "a", "disks": [same]}])["changed"]
    refused = task("vm", fails=True, name="a", disks=[plain | {"iops_limit": 10**8}])
    assert refused["msg"].startswith("disks[0].iops_limit: ")
    assert not task("vm", name="a", disks=[plain])["vm"]["spec"]["disks"][0].keys() & fields


def test_io_limits_are_set_kept_and_removed(task: Task) -> None:
    def limits(result: dict[str, Any]) -> list[int]:
        return [result["vm"]["spec"][name] for name in io_limits.FIELDS]

    task("vm", name="a", state="started", nics=[{"network": "nat"}], **SMALL)
    options = {"disk_rate_limit": "1GiB", "disk_iops_limit": 500, "network_rate_limit": "1gbit"}
    assert "disk_limit_iops: 500" in task("vm", check=True, name="a", **options)["diff"]["after"]
    result = task("vm", name="a", **options)
    assert (limits(result), result["reboot_required"]) == ([1024, 500, 1000], False)
    assert not task("vms", vms=[{"name": "a", **options}])["changed"]
    refused = task("vm", fails=True, name="a", nics=[{"network": "user"}])
    assert refused["msg"].startswith("network_rate_limit: ")
    assert limits(task("vm", name="a", disk_rate_limit=0)) == [0, 500, 1000]


def test_image_streaming_is_set_per_vm_and_per_cluster(task: Task) -> None:
    vm = task("vm", name="a", **SMALL)["vm"]
    assert (vm["spec"]["image_streaming"], vm["status"]["streaming"]) == ("inherit", False)
    planned = task("vm", check=True, name="a", image_streaming="enabled")
    assert "image_streaming: enabled" in planned["diff"]["after"]
    assert task("vm", name="a", image_streaming="enabled")["changed"]
    assert not task("vm", name="a", image_streaming="enabled")["changed"]

    assert task("cluster", check=True, images={"streaming": True})["changed"]
    assert task("cluster", images={"streaming": True})["changed"]
    assert not task("cluster", images={"streaming": True})["changed"]
    assert task("cluster", images={"streaming": False})["images"]["streaming"] is False


def test_a_new_vm_does_not_count_as_undeleted(task: Task) -> None:
    task("vm", name="successor", **SMALL)
    result = task("deleted_vm", fails=True, name="successor", state="undeleted")
    assert result["error"]["reason"] == "deleted_vm_not_found"
