"""Check mode and diffs for a whole site: its construction on an empty cluster, and its teardown."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.collection.conftest import Play
from tests.collection.modules.conftest import SPECS, Task, result_of
from tests.support.programs.daemon import DaemonProcess, scratch_directory

Tasks = list[tuple[str, dict[str, Any]]]
SHOP = {"tenant": "shop"}
VM = {"image": "base:1", "memory": 64, **SHOP}
POLICY = 'forbid (principal, action == Action::"VmService/ResetVm", resource);'
TEARDOWN: Tasks = [
    (module, {**options, "state": "absent"})
    for module, options in (
        ("backup_schedule", {"name": "nightly", **SHOP}),
        ("vm_snapshot", {"name": "web", "snapshot": "first"}),
        *(("vm", {"name": name, **SHOP}) for name in ("db", "web", "app", "copy", "restored")),
        ("volume", {"name": "data", **SHOP}),
        ("security_group", {"name": "db", **SHOP}),
        ("network", {"name": "backend", **SHOP}),
        ("pool", {"name": "fast", **SHOP}),
        ("image", {"name": "drivers", **SHOP}),
        ("image", {"name": "base", **SHOP}),
        ("device_class", {"name": "gpu"}),
        ("token", {"name": "ci"}),
        ("policy", {"name": "no-reset"}),
        ("quota", SHOP),
    )
]
NOT_IN_A_SITE = {
    "act on hosts": "bmc cluster cluster_backup ha image_replica member node vm_migrate",
    "act on an incident": "deleted_vm old_disk operation operation_wait support vm_recover",
    "needs a copy in progress": "vm_live_copy",
    "need a lost disk": "pool_accept_empty vm_recreate_disk",
    "need the data of a former VM or cluster": "pool_import unused_data",
    "surrounds the maintenance of a host": "maintenance_lock rolling_step",
    "follows a state restore": "restore_pause",
    "would keep the images and the pool from being deleted": "vm_retention",
    "need a server outside the cluster": "notification_target offsite_copy",
    "need a guest that boots": "backup_drill",
    "need a source outside the cluster": "vm_adopt vm_import",
}


def construction(root: Path) -> Tasks:
    pool = {"name": "fast", "path": str(root / "pool"), "plain_directory": True, **SHOP}
    database = {
        "nics": [{"network": "backend", "address": "10.20.0.10"}],
        "security_groups": ["db"],
        "disks": [{"volume": "data"}],
        "pool": "fast",
    }
    return [
        ("quota", {"vms": 9, **SHOP}),
        ("policy", {"name": "no-reset", "text": POLICY}),
        ("token", {"name": "ci", "role": "operator", "tenants": ["shop"]}),
        ("image", {"name": "base", "path": str(root / "base"), **SHOP}),
        ("image", {"name": "base", "pinned": ["n1"]}),
        ("image", {"name": "drivers", "path": str(root / "drivers"), **SHOP}),
        ("image_export", {"name": "base", "dest": str(root / "base.export")}),
        ("device_class", {"name": "gpu", "ids": ["10de:2236"], "tenants": ["shop"]}),
        ("pool", pool),
        ("volume", {"name": "data", "size": "1", "pool": "fast", **SHOP}),
        ("network", {"name": "backend", "subnet": "10.20.0.0/24", **SHOP}),
        ("security_group", {"name": "db", "ingress": [{"label": "role=web"}], **SHOP}),
        ("vm", {"name": "db", **VM, **database}),
        ("vm", {"name": "web", **VM}),
        ("vm_export", {"name": "web", "dest": str(root / "web.tar")}),
        ("vm", {"name": "copy", "clone_of": "web"}),
        ("vms", {"defaults": VM, "vms": [{"name": "app", "drivers": "drivers:1"}]}),
        ("vm", {"name": "web", "state": "started"}),
        ("vm_copy", {"name": "web", "content": "a", "dest": "/etc/motd"}),
        ("vm_exec", {"name": "web", "argv": ["true"]}),
        ("backup", {"state": "initialized"}),
        ("backup", {"name": "web"}),
        ("backup", {"name": "web", "state": "restored", "new_name": "restored"}),
        ("vm_snapshot", {"name": "web", "snapshot": "first"}),
        ("backup_schedule", {"name": "nightly", "vms": ["db"], "every": "1d", "paused": 1, **SHOP}),
    ]


@pytest.fixture
def empty() -> Iterator[DaemonProcess]:
    with scratch_directory() as root:
        (root / "pool").mkdir()
        for name in ("base", "drivers"):
            (root / name).write_bytes(name.encode().ljust(2**20))
        with closing(DaemonProcess(root, settings={"backup.stores": f"nas={root}/nas"})) as process:
            process.start()
            yield process


def check_and_apply(run: Task, tasks: Tasks) -> None:
    """Apply the tasks in order. Before each task, all remaining tasks must pass in check mode."""
    for position, (module, options) in enumerate(tasks):
        for later_module, later_options in tasks[position:]:
            result = run(later_module, check=True, **later_options)
            if later_module != "vm_exec":  # the effect of a program is unknown
                (diff,) = result["diff"] if later_module == "vms" else [result["diff"]]
                assert result["changed"] and diff["before"] != diff["after"], result
        assert run(module, **options)["changed"]


def test_the_site_uses_every_module() -> None:
    modules = {name.lower() for name in SPECS if not name.endswith("_INFO")}
    unused = modules - {module for module, _ in construction(Path())}
    assert unused == set(" ".join(NOT_IN_A_SITE.values()).split())


@pytest.mark.slow
def test_a_site_is_checked_at_every_stage(empty: DaemonProcess) -> None:
    run = partial(result_of, endpoint=empty.endpoint)
    assert not any(run(module, check=True, **options)["changed"] for module, options in TEARDOWN)
    assert "sets no size" in run("volume", name="data", check=True)["warnings"][0]
    check_and_apply(run, construction(empty.root))
    for module, options in TEARDOWN:
        if module in {"volume", "security_group", "network", "pool", "image"}:
            (warning,) = run(module, check=True, **options)["warnings"]
            assert warning.startswith(run(module, fails=True, **options)["error"]["message"])
    check_and_apply(run, TEARDOWN)


@pytest.mark.slow
def test_each_item_of_a_loop_prints_its_diff(daemon: DaemonProcess, play: Play) -> None:
    group = {"name": "port-{{ item }}", "ingress": [{"protocol": "tcp", "ports": "{{ item }}"}]}
    tasks = [
        {"blixard.core.security_group": group, "loop": ports} for ports in ([22, 80], [443, 99999])
    ]
    done = play(tasks, "--check", "--diff", BLIXARD_ENDPOINT=daemon.endpoint)
    assert "failed (99999)" in done.stdout
    assert [done.stdout.count(f"ports={port}") for port in (22, 80, 443)] == [1, 1, 1]
