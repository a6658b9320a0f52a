"""The rolling playbook finds the daemons of a batch, and acts on Ceph's answer.

tests/system/lab/rolling/test_ceph.py runs the playbook with a real Ceph cluster.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from ansible_collections.blixard.core.plugins.module_utils._rolling_host import parse_ceph_daemons
from tests.collection.conftest import ROOT

ROLE = ROOT / "ansible_collections/blixard/core/roles/rolling_migration"
FSID = "3f2a9c1e-77b0-4d5e-9a41-0c6f2b8d1e55"


def test_units_of_packages_and_of_cephadm_are_recognized() -> None:
    units = ["ceph-osd@3", "ceph-mgr@a", "ceph-volume@lvm-3", "ceph-mon@node-1"]
    units += [f"ceph-{FSID}@{name}" for name in ("osd.12", "crash.a", "mds.fs.a.xkcd")]
    listing = "\n".join(f"{unit}.service loaded active running Ceph" for unit in units)
    assert parse_ceph_daemons(listing) == ["osd.3", "mon.node-1", "osd.12", "mds.fs.a.xkcd"]


@pytest.mark.parametrize(
    ("status", "seconds", "message"),
    [(0, 0, ""), (16, 0, "Ceph does not allow"), (13, 3600, "blixard_ceph_admin_host")],
)
def test_only_consent_lets_the_host_stop(
    tmp_path: Path, status: int, seconds: int, message: str
) -> None:
    (tmp_path / "ceph").write_text(
        f'echo "$@" >>calls; echo why >&2; [ $1 = mon ] || exit {status}'
    )
    arguments = [str(seconds), "sh ceph", "osd.1", "mon.a", "osd.2"]
    result = subprocess.run(
        ["sh", ROLE / "files/ceph_may_stop.sh", *arguments],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (tmp_path / "calls").read_text() == "mon ok-to-stop a\nosd ok-to-stop 1 2\n"
    assert bool(result.returncode) == bool(status) == ("why" in result.stdout)
    assert message in result.stdout


def test_consent_for_the_osds_does_not_hide_a_refusal_for_the_monitor(tmp_path: Path) -> None:
    (tmp_path / "ceph").write_text("[ $1 = osd ] || exit 16")
    command = ["sh", str(ROLE / "files/ceph_may_stop.sh"), "0", "sh ceph", "osd.1", "mon.a"]
    assert subprocess.run(command, cwd=tmp_path, check=False).returncode == 1


@pytest.mark.parametrize(
    ("unit", "status", "clients"),
    [
        (f"ceph-{FSID}@osd.1", 0, ["cephadm"]),
        ("ceph-osd@1", 0, ["ceph"]),
        ("ceph-osd@1", 5, ["ceph", "cephadm"]),
    ],
)
def test_cephadm_is_asked_about_its_daemons_and_if_the_client_fails(
    tmp_path: Path, unit: str, status: int, clients: list[str]
) -> None:
    programs = {
        "systemctl": f"echo {unit}.service loaded active running",
        "ceph": f"echo ceph >>calls; exit {status}",
        "cephadm": "echo cephadm >>calls",
    }
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    command = ["sh", str(ROLE / "files/ceph_may_stop.sh"), "0", "", "osd.1"]
    subprocess.run(command, cwd=tmp_path, env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, check=True)
    assert (tmp_path / "calls").read_text().split() == clients
