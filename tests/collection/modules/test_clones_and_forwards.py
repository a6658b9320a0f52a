"""Clones of running VMs and of snapshots, and forwarded ports, against a daemon."""

from __future__ import annotations

from tests.collection.modules.conftest import SMALL, Task


def test_cloning_is_idempotent_and_requires_an_existing_snapshot(task: Task) -> None:
    task("vm", name="a", state="started", disks=[{"volume": "a-data", "size": "1MiB"}], **SMALL)
    created = task("vm", name="b", clone_of="a")
    assert [disk["volume"] for disk in created["vm"]["spec"]["disks"]] == ["b-data"]
    assert not task("vm", name="b", clone_of="a")["changed"]
    failed = task("vm", fails=True, name="d", clone_of="a", from_snapshot="s2")
    assert "has no snapshot s2" in failed["msg"]


def test_forwards_are_declared_in_any_order(task: Task) -> None:
    ssh, web = {"host_port": 2222, "guest_port": 22}, {"host_port": 8080, "guest_port": 80}

    def changes(*forwards: dict[str, int]) -> bool:
        nics = [{"network": "nat", "forwards": list(forwards)}]
        return bool(task("vm", name="a", state="stopped", nics=nics, **SMALL)["changed"])

    assert [changes(web, ssh), changes(ssh, web), changes(), changes()] == [
        True,
        False,
        True,
        False,
    ]
