"""A host's later life: QEMU updates, an expired certificate, a lost vote and a reinstallation."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from shutil import copytree, rmtree

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import HostFacts
from blixard.model.errors import BlixardError
from blixard.model.replicated.members import MemberRole
from blixard.security import pki
from blixard.security.node_identity import identity_from_pem
from tests.support.clusters.operated import OperatedCluster

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def quick_qemu_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.reconcile.host.qemu_loop.INTERVAL_SECONDS", 0.5)


async def test_guest_leaves_its_outdated_qemu(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_hosts("node2")
    data = await cluster.add_vm("web", "--hyperv --vcpus 2")
    for host in cluster.hosts.values():
        facts = await host.backend.facts()
        assert facts.offer
        offer = replace(facts.offer, machines=(*facts.offer.machines, "pc-q35-10.1"))
        facts = replace(facts, hypervisor="QEMU 10.1.0", offer=offer)

        async def upgraded(facts: HostFacts = facts) -> HostFacts:
            return facts

        monkeypatch.setattr(host.backend, "facts", upgraded)
        host.backend.faults.qemu_upgrades += 1
    await cluster.until(lambda: all("10.1" in n.hypervisor for n in cluster.state.nodes.values()))
    await cluster.run("vm migrate web --dry-run")

    cluster["node1"].backend.faults.runs_old_qemu = lambda _: True
    problem = await cluster.problem("qemu_outdated", "node/node1")
    assert "between QEMU 7 and QEMU 10" in await cluster.run("vm migrate web", code=1)
    await cluster.run("vm migrate web --offline")
    await cluster.until_cleared(problem)
    await cluster.assert_runs_with("web", data)

    data = await cluster.add_vm("plain")
    await cluster.follow("qemu_outdated", "node/node1", "migrate plain")
    await cluster.assert_runs_with("plain", data)


def expire_certificate(keys: Path, voter_keys: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Install an expired certificate, which also has other addresses."""
    signer = copytree(voter_keys, keys.with_name("signer"))
    identity = identity_from_pem((keys / "node.pem").read_bytes())
    with monkeypatch.context() as patch:
        patch.setattr("blixard.security.certificates.NODE_LIFETIME", timedelta(0))
        pki.ensure(signer, identity=identity, names=["old.example"], now=datetime.now(UTC))
    (signer / "node.pem").replace(keys / "node.pem")
    rmtree(signer)


@pytest.mark.long
async def test_expired_agent_renews_its_certificate_and_keeps_its_vm(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_hosts("node2", role=MemberRole.AGENT)
    data = await cluster.add_vm("web", node="node2")
    host, seed, member = cluster["node2"], cluster["node1"].daemon, cluster.state.members["node2"]
    assert seed
    await host.stop()
    expire_certificate(host.data_dir / "pki", cluster["node1"].data_dir / "pki", monkeypatch)
    with pytest.raises(BlixardError, match=r"has expired.*blixardd --renew-certificate"):
        await host.start()
    await host.stop()

    command = [
        *(sys.executable, "-c", "from blixard.daemon.main import main; main()"),
        *("--config", str(host.settings_file), "--token-file", "-"),
        *("--renew-certificate", seed.addresses["https"]),
    ]
    token, _ = await cluster.client.create_enrolment()
    await asyncio.to_thread(subprocess.run, command, input=f"{token}\r\n".encode(), check=True)
    await cluster.bring_back("node2")
    await cluster.run("vm restart web", node="node2")
    await cluster.assert_runs_with("web", data)
    renewed = cluster.state.members["node2"]
    assert (renewed.id, renewed.role) == (member.id, MemberRole.AGENT)
    assert not (host.data_dir / "pki/ca.key").exists()


async def test_voter_stays_if_another_voter_has_just_failed(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
    await cluster.client.transfer_leadership("node1")
    await cluster["node3"].stop()
    results = await asyncio.gather(
        cluster.client.set_member_role("node2", MemberRole.LEARNER),
        cluster.client.remove_member("node2"),
        return_exceptions=True,
    )
    assert all("would lose quorum without node2" in str(result) for result in results), results
    assert len(cluster.state.voters()) == 3


async def test_loss_of_the_third_vote_names_the_vms_with_ha(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
    await cluster.add_vm("web", "--copies 1 --ha restart")
    warning = "without the vote of node3, high availability does not cover VM web"
    assert warning in await cluster.run("cluster demote node3 --dry-run")
    assert len(cluster.state.voters()) == 3
    assert warning in await cluster.run("cluster demote node3")
    assert warning not in await cluster.run("cluster promote node3")
    assert warning in await cluster.run("cluster remove node3")


async def test_rejoined_host_lists_only_the_old_disks_that_it_has(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    for name in ("gone", "saved"):
        await cluster.add_vm(name, node="node2")
        await cluster.replicate(name)
    await cluster.lose("node2")
    for name in ("gone", "saved"):
        await cluster.follow("vm_unreachable", f"vm/{name}")
    await cluster.bring_back("node2")
    await cluster.until(lambda: all(old.paths for old in cluster.state.old_disks.values()))
    (saved,) = (old for old in cluster.state.old_disks.values() if old.name == "saved")
    directory = Path(saved.paths[0]).parent
    copy = copytree(directory, cluster.root / "copy")

    await cluster["node2"].reinstall()
    copytree(copy, directory)
    await cluster.run("cluster remove node2 --data-lost")
    await cluster.join("node2", MemberRole.LEARNER)
    await cluster.until(lambda: len(cluster.state.old_disks) < 2)
    await cluster.add_vm("new", node="node2")
    assert list(cluster.state.old_disks) == [saved.id]
