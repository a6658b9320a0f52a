"""The bootstrap playbook forms a working cluster from hosts behind NAT.

The tests of one topology share a lab, and each test builds on the tests before it.
"""

from __future__ import annotations

import hashlib
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.relay.cluster import BEHIND_NAT, NODES, PUBLIC, SECONDS, NatLab, Topology

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

TOPOLOGIES = {
    "hole-punching": Topology(nat="port-preserving", relay_host=PUBLIC, path="direct"),
    "relayed": Topology(nat="symmetric", relay_host="node4", path="relay"),
}
A, B = BEHIND_NAT
GUEST = ROOT / ".cache/guest/tiny-debian.qcow2"
SMALL_VM = ("--image", "tiny:1", "--memory", "128MiB")


@pytest.fixture(scope="module", params=TOPOLOGIES)
def cluster(request: pytest.FixtureRequest) -> Iterator[NatLab]:
    subprocess.run([ROOT / "scripts/guest-image", GUEST], check=True, capture_output=True)
    created = NatLab(Lab("pytest-nat"), TOPOLOGIES[request.param])
    created.lab("down")
    try:
        created.start_hosts()
        created.bootstrap()
        yield created
    finally:
        created.lab("down")


def test_all_nodes_are_voters_of_one_cluster(cluster: NatLab) -> None:
    for node in NODES:
        members = cluster.query(node, "cluster", "status")["members"]
        assert [(member["name"], member["votes"]) for member in members] == [
            (name, True) for name in NODES
        ]


def test_transport_status_shows_the_path_that_the_nats_permit(cluster: NatLab) -> None:
    relay = f"https://{cluster.address(cluster.topology.relay_host)}"
    for node, peer in ((A, B), (B, A)):
        expected = {PUBLIC: ("direct", False), peer: (cluster.topology.path, True)}

        def has_settled(node: str = node, expected: object = expected) -> bool:
            paths = cluster.paths(node).items()
            return {name: (p["path"], p["tcp_unreachable"]) for name, p in paths} == expected

        wait_until(has_settled, f"{node} has the paths {expected}", SECONDS, poll_seconds=1)
        address = {"direct": f"{cluster.address(peer)}:7002", "relay": relay}[cluster.topology.path]
        assert cluster.paths(node)[peer]["address"] == address
        table = cluster.cli(node, "transport", "status")
        print(table)
        assert address in table


def test_an_image_spreads_from_behind_nat(cluster: NatLab) -> None:
    shutil.copy(GUEST, cluster.lab.directory / "shared/tiny.qcow2")
    counter = f"{cluster.topology.path}_received_bytes"
    before = cluster.paths(B)[A][counter]
    cluster.cli(A, "image", "import", "/mnt/shared/tiny.qcow2", "--name", "tiny", "--version", "1")
    # The public node comes last, or it could deliver the image over TCP.
    cluster.cli(A, "image", "prefetch", "tiny:1", B)
    assert cluster.paths(B)[A][counter] - before > GUEST.stat().st_size / 2
    cluster.cli(A, "image", "prefetch", "tiny:1", "all")

    digest = hashlib.sha256(GUEST.read_bytes()).hexdigest()
    for node in NODES:
        command = f"find /var/lib/blixard/images -name '{digest}*' -type f -exec sha256sum {{}} +"
        assert f"{digest} " in cluster.lab.run_on(node, command)


def test_a_vm_runs_on_each_node_and_is_reached_from_another(cluster: NatLab) -> None:
    callers = {PUBLIC: A, A: B, B: PUBLIC}
    for node, caller in callers.items():
        cluster.cli(caller, "vm", "create", f"on-{node}", *SMALL_VM, "--node", node)
    for node, caller in callers.items():
        cluster.cli(caller, "vm", "wait", f"on-{node}", "--for", "agent", "--timeout", "10m")
        assert cluster.cli(caller, "vm", "exec", f"on-{node}", "--", "uname") == "Linux"
        assert f"on-{node}" in cluster.lab.run_on(node, "virsh list --name")


def test_migration_and_replication_need_a_tcp_path(cluster: NatLab) -> None:
    for options in ((), ("--offline",)):
        error = cluster.refusal(A, "vm", "migrate", f"on-{A}", "--to", B, *options)
        assert f"node {A} has no direct TCP path to node {B}" in error
    assert cluster.query(A, "operation", "list") == []

    # No connection leads from the public node to the other two.
    error = cluster.refusal(A, "vm", "update", f"on-{PUBLIC}", "--copies", "1")
    assert f"node {PUBLIC} has no direct TCP path to any other node" in error

    # A VM behind NAT gets its first replica on the public node, and no second replica.
    cluster.cli(A, "vm", "update", f"on-{A}", "--copies", "2")

    def protection() -> dict[str, Any]:
        found: dict[str, Any] = cluster.query(A, "vm", "show", f"on-{A}")["status"]["protection"]
        return found

    wait_until(lambda: protection()["taken_at_ms"], "the VM has a replica", SECONDS, poll_seconds=1)
    assert [replica["node"] for replica in protection()["copies"]] == [PUBLIC]
    assert f"node {A} has no direct TCP path to node {B}" in protection()["message"]


def test_a_second_run_changes_nothing(cluster: NatLab) -> None:
    assert cluster.bootstrap() == 0


def test_a_leader_is_elected_after_the_public_node_dies(cluster: NatLab) -> None:
    cluster.cli(A, "cluster", "transfer", PUBLIC)
    wait_until(
        lambda: cluster.leader(A) == cluster.leader(B) == PUBLIC,
        "the public node leads",
        SECONDS,
        poll_seconds=1,
    )
    cluster.lab("kill", PUBLIC)
    wait_until(
        lambda: cluster.leader(A) == cluster.leader(B) in BEHIND_NAT,
        "another node leads",
        SECONDS,
        poll_seconds=1,
    )

    cluster.cli(A, "vm", "create", "later", *SMALL_VM, "--node", B)
    assert "later" in cluster.lab.run_on(B, "virsh list --name")
    assert cluster.paths(A)[B]["path"] == cluster.topology.path


def test_the_public_node_rejoins(cluster: NatLab) -> None:
    cluster.lab("start", PUBLIC)

    def are_all_ready() -> bool:
        members = cluster.query(A, "cluster", "status")["members"]
        return all(member["state"] == "ready" for member in members)

    wait_until(are_all_ready, "all members are ready", SECONDS, poll_seconds=1)
    assert cluster.cli(PUBLIC, "vm", "exec", f"on-{B}", "--", "uname") == "Linux"
    for node in NODES:
        log = cluster.lab.run_on(node, "journalctl -q -o cat -u blixardd")
        # pytest shortens a long operand, and the journal is deleted with the lab.
        start = log.find("Traceback")
        assert start < 0, f"{node} logged a traceback: {log[max(start - 300, 0) : start + 5000]}"
        # Both nodes behind NAT have the same private address, so gRPC would log this if a node
        # connected to itself.
        assert "No match found for server name" not in log
