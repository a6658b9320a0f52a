"""``blixard pool``, and the option --pool of VMs and volumes."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.conftest import Run
from tests.support.api_node import ApiNode


async def test_a_pool_is_created_used_and_deleted(
    run: Run, cluster: ApiNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.host.pool_loop.INTERVAL_SECONDS", 0.05)
    (path := tmp_path / "fast").mkdir()
    created = await run("pool", "create", "fast", "--path", f"{path}/")
    assert "not available on n1: nothing is mounted" in created.out
    assert " n1    -     -     nothing is mounted" in (await run("pool", "show", "fast")).out
    update = ("pool", "update", "fast", "--plain-directory", "--quota", "acme=1GiB")
    assert (await run(*update)).out == "fast is updated\n", "the old problem is not reported"
    assert (await run(*update)).out == "fast is unchanged\n"
    assert "no pool typo" in (await run("pool", "update", "typo", "--tenant", "acme")).err

    await cluster.node.upload(b"boot" * 1024, name="base")
    assert (await run("vm", "create", "db1", "--image", "base", "--pool", "fast")).code == 0
    assert "fast" in (await run("vm", "show", "db1")).out
    assert (await run("volume", "create", "data", "--size", "4MiB", "--pool", "fast")).code == 0
    volumes = (await run("volume", "list")).out.splitlines()
    assert [line.split()[-1] for line in volumes] == ["POOL", "fast"]
    listed = (await run("pool", "list")).out.splitlines()[1].split()
    assert (listed[:3], listed[-2:]) == (["fast", "local", str(path)], ["2", "-"])
    assert "acme 1 GiB" in (await run("pool", "show", "fast")).out
    assert "move or delete the disks first" in (await run("pool", "delete", "fast", "--yes")).err

    assert (await run("vm", "update", "db1", "--pool", "default")).code == 0
    assert (await run("volume", "move", "data", "--pool", "default")).code == 0
    node = cluster.node
    await node.until(
        lambda: not (node.vm("db1").location.pool or node.state.volumes["data"].location.pool)
    )
    assert (await run("pool", "delete", "fast", "--yes")).code == 0
