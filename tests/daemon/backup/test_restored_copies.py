"""A restored copy warns if it would take the address of its source."""

from __future__ import annotations

from pathlib import Path

from tests.support.clusters.operated import OperatedCluster

NETWORK_CONFIG = "version: 2\nethernets: {eth0: {addresses: [10.20.0.50/24]}}\n"


async def test_only_a_copy_warns_of_an_address_in_its_network_config(
    cluster: OperatedCluster, tmp_path: Path
) -> None:
    await cluster.run("network create lan --subnet 10.20.0.0/24")
    (file := tmp_path / "network.yaml").write_text(NETWORK_CONFIG)
    options = f"--nic network=lan --network-config {file}"
    await cluster.run(f"vm create web --image tiny --disk 2MiB --memory 64MiB --no-start {options}")
    await cluster.run("vm backup create web")
    assert "also uses" not in await cluster.run("vm backup restore web --replace --yes")
    assert "VM web also uses 10.20.0.50" in await cluster.run("vm backup restore web --name copy")
