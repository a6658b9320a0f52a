"""Data that released versions left, opened whole by today's daemon."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from blixard.model.placement import PlacementRules
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.conftest import Daemons
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.system.compatibility.version import RELEASES, ROOT_MARK, V0_5, Release, moved, worked
from tests.system.compatibility.work import USER_DATA


def differences(old: Any, new: Any, place: str = "") -> Iterator[str]:
    """Where something is not as it was. What is there beside it is a later version's."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            yield from differences(value, new.get(key), f"{place}.{key}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) <= len(new):
        for index, value in enumerate(old):
            yield from differences(value, new[index], f"{place}[{index}]")
    elif old != new:
        yield f"{place}: {old!r} became {new!r}"


def started_on(daemon: DaemonProcess, release: Release) -> DaemonProcess:
    """The daemon, started on a copy of a release's data."""
    subprocess.run(["tar", "-xJf", release.data, "-C", daemon.root], check=True)
    moved(daemon.data_dir, ROOT_MARK, str(daemon.root))
    if (daemon.root / "nas").exists():
        daemon.settings["backup.stores"] = f"nas={daemon.root}/nas"
    daemon.start()
    return daemon


@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.version)
def test_everything_is_there_and_goes_on(daemons: Daemons, release: Release) -> None:
    kept = started_on(daemons(), release)
    before = json.loads((kept.data_dir / "seen.json").read_text())
    after = json.loads(worked(ROOT, "look", kept.endpoint))
    for seen in (before, after):  # those that come with a version are not in the data
        seen["policies"] = [one for one in seen["policies"] if not one["built_in"]]
        # This entry is no record either: it says that a node which is down was not asked.
        seen["audit"] = [event for event in seen["audit"] if event["method"] != "unread"]
        for vm in seen["vms"]:  # the lag of a replica follows the clock; test_data_0_10 uses it
            protection = vm["status"].get("protection") or {}
            for part in (protection, *protection.get("copies", ())):
                for key in ("age_seconds", "late", "message"):
                    part.pop(key, None)
    assert list(differences(before, after)) == []

    token = (kept.data_dir / "token").read_text()
    with Client(kept.https_endpoint, token=token, ca_file=kept.ca_file) as client:
        client.wait_vm("web", [WaitCondition.RUNNING], timeout_seconds=600.0)
        for seed in kept.data_dir.glob("vms/*/seed.iso"):
            seed.unlink()
        client.stop_vm("web", force=True)
        client.wait_vm("web", [WaitCondition.STOPPED], timeout_seconds=600.0)
        client.update_vm(VmSpec(name="web", vcpus=2))
        for name in ("web", "off"):
            client.start_vm(name)
            client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=600.0)
        client.update_vm(VmSpec(name="off", description="changed by a later version"))
        client.export_image("base", "1", kept.root / "base.raw")
        assert client.verify_audit().whole
    seeds = [seed.read_bytes() for seed in kept.data_dir.glob("vms/*/seed.iso")]
    assert [USER_DATA.encode() in seed for seed in seeds].count(True) == 1, "a sealed text is lost"
    assert (kept.root / "base.raw").read_bytes() == b"boot" * 2**14


def test_who_makes_more_vms_than_fit_is_only_warned(daemons: Daemons) -> None:
    """As long as nobody has set a limit: nothing was refused for it in 0.5.0."""
    kept = started_on(daemons(), V0_5)
    heard: list[str] = []

    def make(client: Client, number: int) -> None:
        client.create_vm(VmSpec(name=f"more-{number}", image="base"), power=Power.RUNNING)

    with Client(kept.endpoint, on_warning=heard.append) as client:
        for number in range(40):
            make(client, number)
            if heard:
                break
        assert "gives its guests" in heard[0]
        rules = client.placement_rules().rules
        assert not rules.enforced
        client.set_placement_rules(PlacementRules(), ["memory_per_mille"])
        with pytest.raises(BlixardError, match="gives its guests"):
            make(client, 40)


def test_a_difference_is_seen() -> None:
    old = {"a": [{"b": 1}], "c": 2}
    assert list(differences(old, {"a": [{"b": 1, "new": 0}, {}], "c": 2, "d": 3})) == []
    assert list(differences(old, {"a": [], "c": 2})) == [".a: [{'b': 1}] became []"]
    assert list(differences(old, {"a": [{"b": 3}]})) == [
        ".a[0].b: 1 became 3",
        ".c: 2 became None",
    ]
