"""blixard_pool and blixard_pool_info, and the option `pool` of blixard_volume."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from blixard.hypervisor.ceph.connection import CephConnection
from tests.collection.modules.conftest import Task


def test_a_pool_is_managed_idempotently(task: Task, tmp_path: Path) -> None:
    (path := tmp_path / "fast").mkdir()
    pool = partial(task, "pool", name="fast")
    assert pool(fails=True)["msg"].startswith("path: missing")
    options = {"path": str(path), "plain_directory": True, "quotas": {"acme": "1GiB"}}
    planned, created = pool(check=True, **options), pool(**options)
    assert (planned["changed"], planned["diff"]) == (True, created["diff"])
    assert not pool(**options)["changed"]
    assert not pool()["changed"]
    assert pool(fails=True, shared=True)["msg"].startswith("shared: cannot change")
    (listed,) = task("pool_info", name="fast")["pools"]
    assert listed["spec"]["quotas_mib"] == {"acme": 1024}
    assert [(bool(node["file_system"]), node["fencing"]) for node in listed["nodes"]] == [
        (True, "none")
    ]
    assert pool(check=True, state="absent")["changed"]

    volume = partial(task, "volume", name="data", size="4MiB")
    assert [volume(pool="fast")["changed"] for _ in range(2)] == [True, False]
    assert not volume()["changed"]
    assert "volume data" in pool(fails=True, state="absent")["msg"]
    task("volume", name="data", state="absent")
    assert [pool(state="absent")["changed"] for _ in range(2)] == [True, False]


@pytest.mark.slow
def test_an_rbd_pool_is_managed_idempotently(task: Task, rbd_pool: CephConnection) -> None:
    pool = partial(task, "pool", name="ceph")
    options = {
        "driver": "rbd",
        "ceph_monitors": list(rbd_pool.monitors),
        "ceph_pool": rbd_pool.pool,
        "ceph_data_pool": rbd_pool.pool,
        "ceph_secure": False,
        "ceph_user": f"client.{rbd_pool.user}",
    }
    assert pool(fails=True, **options)["msg"].startswith("ceph_key: missing")
    options["ceph_key"] = rbd_pool.key
    planned, created = pool(check=True, **options), pool(**options)
    assert (planned["changed"], planned["diff"]) == (True, created["diff"])
    assert rbd_pool.key not in str(created["diff"])
    assert not pool(**options)["changed"]
    assert pool(fails=True, ceph_pool="other")["msg"].startswith("ceph_pool: cannot change")
    assert pool(state="absent")["changed"]
