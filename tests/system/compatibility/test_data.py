"""The current daemon opens the data of released versions without losing anything."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from typing import Any
from uuid import uuid4

import pytest

from blixard.client.blocking import Client
from blixard.daemon.host.facts import boot_id
from blixard.model.errors import BlixardError
from blixard.model.placement import PlacementRules
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.conftest import Daemons
from tests.support.clusters.etcd import Etcd
from tests.support.programs.daemon import AFTER_IMPORTS, ROOT, DaemonProcess
from tests.support.waiting import wait_until
from tests.system.compatibility import timeless, work_0_17
from tests.system.compatibility.version import (
    ETCD_SNAPSHOT,
    RELEASES,
    ROOT_MARK,
    V0_5,
    V0_10,
    V0_16,
    V0_17,
    V0_18,
    V0_19,
    Release,
    etcd_settings,
    rewrite_paths,
    run_in_directory,
    run_workload,
)
from tests.system.compatibility.work import USER_DATA

ABSENT_MEMBERS_ARE_UPGRADED = """
from blixard.state import feature_levels as levels
def node_level(state, name, reported=levels.node_level):
    return reported(state, name) if name == "n1" else levels.c.FEATURE_LEVEL
levels.node_level = node_level
"""
"""A daemon's prelude that stands in for the joint upgrade of the members that an archive lacks.

The daemon would otherwise wait for their removal, which deletes records that the tests compare.
"""


def differences(old: Any, new: Any, path: str = "") -> Iterator[str]:
    """Yield the values that changed. Additions are ignored, because later versions add fields."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            yield from differences(value, new.get(key), f"{path}.{key}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) <= len(new):
        for index, value in enumerate(old):
            yield from differences(value, new[index], f"{path}[{index}]")
    elif old != new:
        yield f"{path}: {old!r} became {new!r}"


def unpack_release_data(
    daemon: DaemonProcess, release: Release, *, rebooted: bool = False, server: Etcd | None = None
) -> DaemonProcess:
    """Give the daemon a copy of a release's data, and the settings that the data needs.

    :param rebooted: whether the host has booted since the release ran. A boot starts VMs.
    :param server: selects the data of the etcd engine. This etcd gets the release's keys.
    """
    archive = release.etcd_data if server else release.data
    subprocess.run(["tar", "-xJf", archive, "-C", daemon.root], check=True)
    if server:
        server.ctl("endpoint", "health")  # A restore replaces the directory that etcd creates.
        server.kill()
        server.restore(daemon.root / ETCD_SNAPSHOT)
        server.start()
        daemon.settings |= etcd_settings(server)
    rewrite_paths(daemon.data_dir, ROOT_MARK, str(daemon.root))
    boot_record = daemon.data_dir / "boot.json"
    if boot_record.exists():
        boot = json.loads(boot_record.read_text())
        boot_record.write_text(json.dumps(boot | {"id": str(uuid4()) if rebooted else boot_id()}))
    if (daemon.root / "nas").exists():
        daemon.settings["backup.stores"] = f"nas={daemon.root}/nas"
    if (daemon.root / "nas.key").exists():
        daemon.settings["backup.keys"] = f"nas={daemon.root}/nas.key"
    if (daemon.root / "pools").exists():
        daemon.prelude = run_in_directory(daemon.root)
    if release.is_at_least(V0_17):
        daemon.settings |= work_0_17.SETTINGS
    if release.is_at_least(V0_18):
        daemon.prelude += timeless.KEEP_TRASH
    if not release.is_at_least(V0_19):
        daemon.prelude = (daemon.prelude or AFTER_IMPORTS) + ABSENT_MEMBERS_ARE_UPGRADED
    return daemon


def start_on_release_data(
    daemon: DaemonProcess, release: Release, *, rebooted: bool = False, server: Etcd | None = None
) -> DaemonProcess:
    """Start the daemon after `unpack_release_data`."""
    unpack_release_data(daemon, release, rebooted=rebooted, server=server).start()
    return daemon


@pytest.mark.parametrize(
    ("release", "server"),
    # The data of 0.19.0 has every kind of resource that the data of 0.16.0 to 0.18.0 has.
    [
        *(
            pytest.param(
                each,
                "raft",
                id=each.version,
                marks=pytest.mark.long if each in {V0_16, V0_17, V0_18} else (),
            )
            for each in RELEASES
        ),
        pytest.param(V0_19, "etcd", id="0.19.0-etcd"),
    ],
    indirect=["server"],
)
def test_data_of_a_release_is_complete_and_usable(
    daemons: Daemons, release: Release, server: Etcd | None
) -> None:
    daemon = start_on_release_data(daemons(), release, server=server)
    before = json.loads((daemon.data_dir / "seen.json").read_text())
    after = json.loads(run_workload(ROOT, "look", daemon.endpoint))
    for replies in (before, after):  # built-in policies belong to the version, not to the data
        replies["policies"] = [policy for policy in replies["policies"] if not policy["built_in"]]
        # This entry is not a stored record. It reports that an unreachable node was not queried.
        replies["audit"] = [event for event in replies["audit"] if event["method"] != "unread"]
        # replication lag depends on the clock; test_data_0_10 tests the replica
        for vm in replies["vms"]:
            for key in ("state", "message", "target", "starts", "loss_seconds"):
                (vm["status"].get("ha") or {}).pop(key, None)  # a forecast, which is not stored
            for key in ("done_bytes", "total_bytes", "error"):
                (vm["status"].get("live_copy") or {}).pop(key, None)  # the copy is tried again
            if vm["status"].get("live_copy"):
                del vm["status"]["message"]  # quotes the progress and the error
            replication = vm["status"].get("protection") or {}
            for part in (replication, *replication.get("copies", ())):
                for key in ("age_seconds", "late", "message"):
                    part.pop(key, None)
    for old, new in zip(before["vms"], after["vms"], strict=True):
        # The end of the upgrade makes this one change, before or after the VMs are listed.
        if old["spec"].get("ha") == new["spec"]["on_crash"] == "restart":
            old["revision"] += old["spec"].get("on_crash") != "restart"
            old["spec"]["on_crash"] = "restart"
    assert list(differences(before, after)) == []

    token = (daemon.data_dir / "token").read_text()
    with Client(daemon.https_endpoint, token=token, ca_file=daemon.ca_file) as client:
        client.wait_vm("web", [WaitCondition.RUNNING], timeout_seconds=600.0)
        for seed in daemon.data_dir.glob("vms/*/seed.iso"):
            seed.unlink()
        client.stop_vm("web", force=True)
        client.wait_vm("web", [WaitCondition.STOPPED], timeout_seconds=600.0)
        client.update_vm(VmSpec(name="web", vcpus=2))
        for name in ("web", "off"):
            client.start_vm(name)
            client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=600.0)
        client.update_vm(VmSpec(name="off", description="changed by a later version"))
        client.export_image("base", "1", daemon.root / "base.raw")
        assert client.verify_audit().whole
    seeds = [seed.read_bytes() for seed in daemon.data_dir.glob("vms/*/seed.iso")]
    assert [USER_DATA.encode() in seed for seed in seeds].count(True) == 1, (
        "encrypted user-data was lost"
    )
    assert (daemon.root / "base.raw").read_bytes() == b"boot" * 2**14


def test_upgrade_with_a_reboot_starts_the_vms_that_were_running(daemons: Daemons) -> None:
    daemon = start_on_release_data(daemons(), V0_10, rebooted=True)
    seen = json.loads((daemon.data_dir / "seen.json").read_text())
    revisions = {vm["spec"]["name"]: vm["revision"] for vm in seen["vms"]}
    with Client(daemon.endpoint) as client:
        wait_until(lambda: client.vm("web").revision > revisions["web"])
        client.wait_vm("web", [WaitCondition.RUNNING], timeout_seconds=600.0)
        assert client.vm("off").revision == revisions["off"]


def test_exceeding_capacity_only_warns_until_a_limit_is_set(daemons: Daemons) -> None:
    """Version 0.5.0 never refused a VM for lack of capacity."""
    daemon = start_on_release_data(daemons(), V0_5)
    warnings: list[str] = []

    def create_vm(client: Client, number: int) -> None:
        client.create_vm(VmSpec(name=f"more-{number}", image="base"), power=Power.RUNNING)

    with Client(daemon.endpoint, on_warning=warnings.append) as client:
        for number in range(40):
            create_vm(client, number)
            if warnings:
                break
        assert "has a capacity of" in warnings[0]
        rules = client.placement_rules().rules
        assert not rules.enforced
        client.set_placement_rules(PlacementRules(), ["memory_per_mille"])
        with pytest.raises(BlixardError, match="has a capacity of"):
            create_vm(client, 40)


def test_differences_reports_changes_and_ignores_additions() -> None:
    old = {"a": [{"b": 1}], "c": 2}
    assert list(differences(old, {"a": [{"b": 1, "new": 0}, {}], "c": 2, "d": 3})) == []
    assert list(differences(old, {"a": [], "c": 2})) == [".a: [{'b': 1}] became []"]
    assert list(differences(old, {"a": [{"b": 3}]})) == [
        ".a[0].b: 1 became 3",
        ".c: 2 became None",
    ]
