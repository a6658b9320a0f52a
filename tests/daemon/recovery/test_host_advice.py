"""The remedies for internal errors, credentials, BMCs, stores, crashes and placement rules work."""

from __future__ import annotations

import asyncio
import time
from contextlib import closing

import pytest

from blixard.backups.store_io.path import StorePath
from blixard.daemon.host import doctor_loop
from blixard.hypervisor.fake import content
from blixard.reconcile.drain.balancing_loop import BalancingLoop
from blixard.reconcile.replication import replicator
from tests.replication.test_verify import flip
from tests.support.clusters.operated import OperatedCluster
from tests.support.clusters.redfish import PASSWORD, Fault, HostPower, RedfishEmulator, system_uuid
from tests.support.programs.command import run_command
from tests.support.remedies import advised_commands
from tests.support.security.certificates import certificates
from tests.support.vm.backups import BLOCK, seeded_bytes, store_files

pytestmark = pytest.mark.slow

CREDENTIALS = "blixard.services.problems.credentials"


def raise_bug(*_: object, **__: object) -> None:
    raise KeyError("a secret")


async def metric(cluster: OperatedCluster, name: str, **labels: str) -> float | None:
    runtime = cluster["node1"].daemon.runtime
    await runtime._update_metrics()
    return runtime.node.metrics.registry.get_sample_value(name, labels)


@pytest.mark.long
async def test_daemon_survives_bugs_in_a_worker_a_loop_and_a_call(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_hosts("node2")
    data, host = await cluster.add_vm("web"), cluster["node1"]
    uuid = cluster.vm("web").uuid
    with monkeypatch.context() as patch:
        patch.setattr(
            host.backend.faults, "failure", lambda _, vm: raise_bug() if vm == uuid else None
        )
        patch.setattr(BalancingLoop, "_balance", raise_bug)
        patch.setattr(replicator, "send", raise_bug)
        patch.setattr("blixard.services.network.service._vm_counts", raise_bug)
        await cluster.run("vm restart web --no-wait")
        await cluster.add_vm("db")
        await cluster.run("vm update db --copies 1")
        await cluster.run("cluster placement --balance-mode recommend")
        await cluster.run("network list", code=None)
        sources = {
            "NetworkService/ListNetworks",
            "load balancing",
            "replication of VM db",
            "worker of VM web",
        }
        await cluster.until(
            lambda: sources <= set(host.context.host_observations().internal_errors)
        )
        assert "internal error" in await cluster.run("vm show web")
        problem = await cluster.problem("internal_error", "node/node1")
    assert "worker of VM web" in problem.detail and "secret" not in repr(problem)
    assert await metric(cluster, "blixard_internal_errors_total") >= len(sources)
    await cluster.until(lambda: cluster.vm("web").settled and cluster.vm("db").has_copy)
    await cluster.until(lambda: host.context.latest_load.evaluation)
    monkeypatch.chdir(cluster.root)
    assert ".tar.gz" in await cluster.run_advice(problem)
    monkeypatch.setattr("blixard.observability.internal_errors.INTERNAL_ERROR_MINUTES", 0)
    await cluster.until_cleared(problem)
    await cluster.assert_runs_with("web", data)


@pytest.mark.long
async def test_stall_names_its_call(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def spin(*_: object) -> tuple[()]:
        until = time.process_time() + 1.5
        while time.process_time() < until:
            pass
        return ()

    with closing(cluster["node1"].daemon.detect_stalls()), monkeypatch.context() as patch:
        patch.setattr("blixard.services.cluster.service._node_views", spin)
        await cluster.run("node list")
    problem = await cluster.problem("daemon_stalled", "node/node1")
    assert "NodeService/ListNodes in blixard.services.cluster.service" in problem.detail
    assert await metric(cluster, "blixard_event_loop_delay_seconds_sum") > 1
    monkeypatch.chdir(cluster.root)
    assert ".tar.gz" in await cluster.run_advice(problem)
    monkeypatch.setattr("blixard.observability.loop_stalls.STALL_MINUTES", 0)
    await cluster.until_cleared(problem)


async def test_expired_client_certificate_is_revoked(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(f"{CREDENTIALS}.TEMPORARY_TOKEN_DAYS", 0)
    await cluster.run(f"cert create {cluster.root}/ci.pem --name ci --role viewer --ttl 2s")
    (token,) = cluster.state.tokens.values()
    name = "blixard_token_end_timestamp_seconds"
    assert await metric(cluster, name, id=token.id) == token.expires_at_ms / 1000
    await cluster.until(lambda: time.time() > token.expires_at_ms / 1000)
    await cluster.follow("token_expiring", f"token/{token.id}")
    assert await metric(cluster, name, id=token.id) is None


@pytest.mark.long
async def test_browser_certificate_is_replaced(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, valid_for_a_day = cluster.root / "browser.pem", certificates()
    cluster["node1"].settings |= {"tls.certificate_file": str(file), "tls.key_file": str(file)}
    await cluster["node1"].restart()
    problem = await cluster.problem("browser_certificate_at_risk", "node/node1")
    assert "cannot be read" in problem.detail
    with monkeypatch.context() as patch:
        patch.setattr(f"{CREDENTIALS}.BROWSER_WARNING_DAYS", 0)
        file.write_bytes(valid_for_a_day.server + valid_for_a_day.key)
        await cluster.until_cleared(problem)
    assert "expires on" in (await cluster.problem(problem.kind, problem.subject)).summary
    assert await metric(cluster, "blixard_certificate_end_timestamp_seconds", certificate="browser")


@pytest.mark.long
async def test_finding_of_doctor_is_repaired(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = cluster["node1"]
    monkeypatch.setattr("blixard.daemon.host_monitor._runs_doctor", lambda _: True)
    monkeypatch.setattr(doctor_loop, "FIRST_CHECK_SECONDS", 0)
    host.settings["node.ignored_checks"] = sorted(set(doctor_loop.HOST_CHECKS) - {"socket"})
    await host.restart()
    (host.root / "run/api.sock").chmod(0o666)
    problem = await cluster.problem("host_check_failed", "node/node1", "restart blixardd")
    assert problem.summary.endswith("fails checks: socket")
    await host.restart()
    await cluster.until(lambda: not host.context.host_observations().is_incomplete)
    await cluster.until_cleared(problem)


@pytest.mark.long
async def test_repaired_bmc_is_checked(cluster: OperatedCluster) -> None:
    cluster["node1"].settings["node.hardware_id"] = system_uuid("node1")
    await cluster["node1"].restart()
    power = HostPower(is_on=lambda: True, power_off=lambda: None)
    with RedfishEmulator("127.0.0.1", {"node1": power}) as bmcs:
        bmcs.fault = Fault.OTHER_HOST
        await cluster.client.set_node_bmc("node1", bmcs.settings("node1"), password=PASSWORD)
        await cluster.until(lambda: cluster.state.bmcs["node1"].state == "mismatch")
        bmcs.fault = Fault.NONE
        await cluster.follow("bmc_unverified", "node/node1")


async def test_store_is_mounted_and_enlarged(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    for interval in ("FIRST_CHECK", "CHECK", "RECHECK"):
        monkeypatch.setattr(f"blixard.backups.monitor.{interval}_SECONDS", 0.5)
    data = await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    unmounted = (cluster.root / "nas").rename(cluster.root / "unmounted")
    await cluster["node1"].restart()
    problem = await cluster.problem("backup_store_unavailable", "store/nas")
    unmounted.rename(cluster.root / "nas")
    await cluster.run_advice(problem)
    await cluster.until_cleared(problem)
    assert await metric(cluster, "blixard_backup_store_size_bytes", store="nas")

    monkeypatch.setattr(StorePath, "space", lambda _: (9 << 30, 100 << 30))
    problem = await cluster.problem("backup_store_space_low", "store/nas")
    assert "web" in await cluster.run_advice(problem)
    monkeypatch.setattr(StorePath, "space", lambda _: (109 << 30, 200 << 30))
    await cluster.until_cleared(problem)
    await cluster.assert_backup_has("web", data)


async def test_damaged_pack_is_pruned_after_a_backup_has_replaced_it(
    cluster: OperatedCluster,
) -> None:
    data = await cluster.add_vm("web")
    content.write(cluster.files("web")[0], BLOCK, seeded_bytes("old"))
    await cluster.run("vm backup create web")
    pack = max(store_files(cluster.root / "nas", "packs"), key=lambda path: path.stat().st_size)
    flip(pack, BLOCK // 2)
    await cluster.run("vm backup verify", code=1)
    await cluster.run("vm backup create web --full")
    await cluster.run("vm backup verify")
    await cluster.follow("backup_store_damaged", "store/nas")
    await cluster.assert_backup_has("web", data)


@pytest.mark.long
async def test_crashing_guest_is_examined(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.state.vm.crashes.DELAYS_SECONDS", (0,))
    data = await cluster.add_vm("web", "--on-crash restart")
    for count in (1, 2, 3):
        await cluster["node1"].backend.crash(cluster.vm("web").uuid)
        await cluster.until(
            lambda count=count: (
                (vm := cluster.vm("web")).crash and vm.crash.restarts == count and vm.settled
            )
        )
    problem = await cluster.problem("vm_crash_loop", "vm/web")
    (console,) = advised_commands(problem.remedy)  # which needs a real standard output
    shown = await asyncio.to_thread(
        run_command, *console, BLIXARD_ENDPOINT=cluster["node1"].endpoint
    )
    assert shown.returncode == 0 and shown.stdout, shown.stderr
    await cluster.run("vm restart web")
    await cluster.until_cleared(problem)
    await cluster.assert_runs_with("web", data)


async def test_vms_that_must_be_apart_are_separated(cluster: OperatedCluster) -> None:
    await cluster.add_vm("db", "--apart pair")
    data = await cluster.add_vm("web")
    await cluster.run("vm update web --apart pair")
    other = await cluster.problem("placement_violated", "vm/db", "make room")
    await cluster.add_hosts("node2")
    await cluster.follow("placement_violated", "vm/web", "vm migrate")
    await cluster.until_cleared(other)
    await cluster.assert_runs_with("web", data)
