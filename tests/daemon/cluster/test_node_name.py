"""A node keeps the name under which it became a member."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.config.loader import ConfigError, load
from blixard.config.node_name import name_file
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import DaemonFailed, scratch_directory


def test_recorded_name_replaces_the_host_name_and_excludes_others(tmp_path: Path) -> None:
    flags = {"node.data_dir": str(tmp_path)}
    assert load(None, {}, flags, host_name=lambda: "KVM3").settings.node.name == "kvm3"
    name_file(tmp_path).parent.mkdir()
    name_file(tmp_path).write_text("node3\n")
    assert load(None, {}, flags, host_name=lambda: "KVM3").settings.node.name == "node3"
    with pytest.raises(ConfigError, match=r'is "kvm3", but .* belongs to the node "node3"'):
        load(None, {}, flags | {"node.name": "kvm3"})


@pytest.mark.slow
@pytest.mark.long
async def test_node_of_an_older_version_finds_its_name_in_the_state() -> None:
    with scratch_directory() as root:
        async with Cluster(root, size=2, agents=1) as cluster:
            for name, daemon in cluster.daemons.items():
                await asyncio.to_thread(daemon.stop)
                name_file(daemon.data_dir).unlink()
                daemon.settings["node.name"] = None  # the machine's host name is another
                await asyncio.to_thread(daemon.start)
                async with AsyncClient(daemon.endpoint) as client:
                    assert (await client.member_certificate()).name == name
                await cluster.wait_converged()

            daemon = cluster.daemons["n1"]
            await asyncio.to_thread(daemon.stop)
            name_file(daemon.data_dir).unlink()
            daemon.settings["node.name"] = "other"
            with pytest.raises(DaemonFailed, match=r'"other".* belongs to the node "n1"'):
                await asyncio.to_thread(daemon.start)
