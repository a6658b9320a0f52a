"""Every module with the option `tenant` respects the resources of other tenants."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.collection.modules.conftest import SMALL, SPECS, Task

DELETING: dict[str, dict[str, Any]] = {
    "backup_schedule": {"all": True, "at": ["02:30"], "paused": True},
    "image": {"path": "disk.raw"},
    "network": {},
    "pool": {"path": "pool", "plain_directory": True},
    "security_group": {},
    "vm": SMALL,
    "volume": {"size": "1"},
}
TRANSFERRING = ("image", "network", "pool")
CREATING: dict[str, dict[str, Any]] = {
    "backup": {"state": "restored"},
    "vm_adopt": {"domain": "a"},
    "vm_import": {"path": "a.tar"},
}


def test_every_module_with_a_tenant_is_covered() -> None:
    modules = {
        name.lower()
        for name, spec in SPECS.items()
        if spec["argument_spec"].keys() & {"tenant", "tenants"} and not name.endswith("_INFO")
    }
    # The tenant is the key of a quota, and a part of the key of a deleted VM.
    # An orphaned disk is identified by its UUID, and has no tenant.
    # A device class has several tenants: see test_devices.py.
    # A return to an old disk names the tenant that gets the disk's data.
    others = {"token", "quota", "deleted_vm", "unused_data", "device_class", "vm_recover"}
    assert modules == {*DELETING, *CREATING, *others}


@pytest.mark.parametrize("module", DELETING)
def test_a_teardown_spares_another_tenant(task: Task, module: str, tmp_path: Path) -> None:
    (tmp_path / "disk.raw").write_bytes(b"owned".ljust(2**20))
    (tmp_path / "pool").mkdir()
    options = dict(DELETING[module])
    if "path" in options:
        options["path"] = str(tmp_path / options["path"])
    run = partial(task, module, name="owned")
    run(tenant="shop", **options)
    states = {"absent", "pruned"} & set(SPECS[module.upper()]["argument_spec"]["state"]["choices"])
    for state in states:
        for check in (True, False):
            refused = run(tenant="blog", state=state, check=check, fails=True)
            assert "belongs to tenant shop" in refused["msg"]
    if module in TRANSFERRING:
        assert "belongs to tenant shop" in run(tenant="blog", check=True)["warnings"][0]
    else:
        assert "tenant shop" in run(tenant="blog", fails=True, **options)["msg"]
    assert [run(tenant="shop", state="absent")["changed"] for _ in range(2)] == [True, False]


def test_a_resource_of_another_tenant_does_not_count_as_created(task: Task) -> None:
    task("vm", name="owned", tenant="shop", **SMALL)
    task("volume", name="spare", tenant="shop", size="1")
    disk: dict[str, Any] = {"state": "disk_restored", "new_volume": "spare"}
    for module, options in (*CREATING.items(), ("backup", disk)):
        run = partial(task, module, name="owned", **options)
        assert "belongs to tenant shop" in run(tenant="blog", fails=True)["msg"]
        assert not run(tenant="shop")["changed"]
    task("volume", name="spare", state="absent")


def test_a_token_of_another_tenant_is_not_revoked(task: Task) -> None:
    token = partial(task, "token", name="owned")
    token(role="viewer", tenants=["shop"])
    assert "belongs to tenant shop" in token(state="absent", tenants=["blog"], fails=True)["msg"]
    assert token(state="absent", tenants=["shop"])["changed"]
