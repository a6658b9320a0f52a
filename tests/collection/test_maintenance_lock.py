"""The maintenance lock in the module and the roles, against three daemons."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from ansible_collections.blixard.core.plugins.module_utils import _maintenance_lock
from ansible_collections.blixard.core.plugins.plugin_utils import _heartbeat
from ansible_collections.blixard.core.tests.unit.api_server import ApiServer, error, reply
from blixard.client.aio import AsyncClient
from blixard.model.replicated.members import MemberRole
from tests.collection import test_rolling_migration_live as live
from tests.collection.conftest import ROOT, TIMEOUT_S, Play
from tests.collection.fake_cluster import SmallCluster
from tests.collection.hosts import Hosts
from tests.collection.modules.conftest import result_of
from tests.collection.test_rolling_migration_live import NAMES, Cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
cluster, hosts = live.cluster, live.hosts
PROGRAMS = Path(sys.executable).parent
SYSTEMCTL = """case "$*" in
*--value*) echo active ;;
show*) printf 'LoadState=loaded\\nActiveState=active\\n' ;;
*restart* | stop*) touch "$(dirname "$0")/restarts" ;;
esac"""
RunRole = Callable[..., Awaitable[tuple[int, str]]]


async def lock_task(cluster: Cluster, owner: str, **arguments: Any) -> dict[str, Any]:
    endpoint = cluster.endpoints["node1"]
    return await asyncio.to_thread(
        result_of, "maintenance_lock", endpoint=endpoint, owner=owner, **arguments
    )


def owner_of(cluster: Cluster) -> str:
    lock = cluster.state("node1").maintenance_lock
    return "" if lock is None else lock.owner


@asynccontextmanager
async def run_in_custom_task(
    hosts: Hosts, **variables: object
) -> AsyncIterator[Callable[[], Awaitable[tuple[int, str]]]]:
    """Hold a run in a task on the drained node2. Yield a function that lets the run finish."""
    tasks, busy = hosts.root / "firmware.yml", hosts.root / "busy"
    tasks.write_text(f"- shell: touch {busy}; while [ -e {busy} ]; do sleep 0.2; done\n")
    hosts.need_reboot(["node2"])
    run = hosts.begin("--limit=node2", blixard_drained_tasks=str(tasks), **variables)

    async def finish() -> tuple[int, str]:
        busy.unlink()
        output = await asyncio.to_thread(run.communicate, timeout=TIMEOUT_S)
        return run.returncode, "".join(output)

    try:
        await asyncio.to_thread(
            wait_until, lambda: busy.exists() or run.poll() is not None, "the task runs", TIMEOUT_S
        )
        assert busy.exists(), run.communicate()
        yield finish
    finally:
        hosts.kill(run)
        busy.unlink(missing_ok=True)


async def test_one_owner_at_a_time_and_only_with_a_quorum(cluster: Cluster) -> None:
    assert (await lock_task(cluster, "alice", nodes=["node2"], check=True))["changed"]
    assert not owner_of(cluster)
    for changed in (True, False):
        result = await lock_task(cluster, "alice", nodes=["node2"], reason="memory")
        assert (result["changed"], result["acquired"]) == (changed, changed)
    refused = await lock_task(cluster, "bob", fails=True)
    assert "alice holds the maintenance lock for node2 (memory)" in refused["msg"]
    assert not (await lock_task(cluster, "bob", state="released"))["changed"]

    await cluster.stop_host("node3")  # Raft still counts node3 as active
    refused = await lock_task(cluster, "alice", state="renewed", nodes=["node2"], fails=True)
    assert "Bring back node3" in refused["msg"]
    await lock_task(cluster, "alice", nodes=["node3"])
    assert (await lock_task(cluster, "alice", state="released"))["changed"]
    refused = await lock_task(cluster, "alice", state="renewed", fails=True)
    assert refused["error"]["reason"] == "maintenance_lock_lost"


@pytest.mark.parametrize("names", [NAMES[:1], NAMES[:2]], ids=len)
def test_small_cluster_cannot_keep_its_quorum(api: ApiServer, names: Sequence[str]) -> None:
    SmallCluster(api, *names)
    task: dict[str, Any] = {"endpoint": api.endpoint, "owner": "alice", "nodes": ["node1"]}
    assert "lose its quorum" in result_of("maintenance_lock", fails=True, **task)["msg"]
    result_of("maintenance_lock", quorum="keep_if_possible", **task)


def test_outage_during_another_owners_maintenance_permits_no_repair(
    api: ApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_maintenance_lock, "ELECTION_SECONDS", 0)
    api.script(_maintenance_lock.MEMBERS, reply({"members": []}))
    api.script(_maintenance_lock.GET, reply({"lock": {"owner": "bob", "ttl_seconds": 0}}))
    api.script(_maintenance_lock.ACQUIRE, error("deadline_exceeded", "no quorum", status=504))
    task: dict[str, Any] = {"endpoint": api.endpoint, "owner": "alice", "skip_if": ["no_quorum"]}
    assert "no quorum" in result_of("maintenance_lock", fails=True, **task)["msg"]


def test_failed_release_warns(api: ApiServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_maintenance_lock, "ELECTION_SECONDS", 0)
    api.script(_maintenance_lock.MEMBERS, error("deadline_exceeded", "no quorum", status=504))
    task: dict[str, Any] = {"endpoint": api.endpoint, "owner": "alice", "skip_if": ["no_quorum"]}
    result = result_of("maintenance_lock", state="released", **task)
    assert "may still be held" in result["msg"]
    assert "`blixard node lock release alice`" in result["warnings"][0]


def test_unanswered_renewals_halve_the_rate() -> None:
    assert _heartbeat.is_due(10, interval=10, running=0)
    assert not _heartbeat.is_due(19, interval=10, running=1)
    assert _heartbeat.is_due(20, interval=10, running=3)


def test_only_a_late_renewal_proves_a_live_owner() -> None:
    rival = _maintenance_lock.Rival()
    for now in (0, 5, 10, 15):
        rival.note_lock({"ttl_seconds": 60, "renewed_age_ms": now}, now)
    assert rival.may_be_gone(now=100)
    rival.note_lock({"ttl_seconds": 60, "renewed_age_ms": 101}, now=101)
    assert not rival.may_be_gone(now=101)


def test_owner_gets_time_to_renew_after_its_host_is_back() -> None:
    rival = _maintenance_lock.Rival()
    rival.note_lock({"ttl_seconds": 60, "renewed_age_ms": 0}, now=0)
    rival.note_refusal(_maintenance_lock.EXPIRED, now=10)
    rival.note_refusal(_maintenance_lock.LOCKED, now=20)
    rival.note_refusal(_maintenance_lock.EXPIRED, now=500)
    assert not rival.is_gone(now=529)
    assert rival.is_gone(now=530)


@pytest.mark.long
async def test_repair_needs_no_lock_without_a_quorum(cluster: Cluster) -> None:
    await cluster.stop_host("node2")
    await cluster.stop_host("node3")
    await lock_task(cluster, "alice", skip_if=["no_daemon"], timeout=2, fails=True)
    assert (await lock_task(cluster, "alice", skip_if=["no_quorum"], timeout=2))["lock"] is None


@pytest.mark.long
async def test_long_custom_task_keeps_the_lock(cluster: Cluster, hosts: Hosts) -> None:
    cluster.may_boot.set()
    async with (
        asyncio.TaskGroup() as group,
        run_in_custom_task(hosts, blixard_lock_ttl=6) as finish,
    ):
        first = owner_of(cluster)
        code, output = await asyncio.to_thread(hosts.run, "--limit=node2", blixard_lock_timeout=15)
        assert code != 0
        assert f"{first} holds the maintenance lock for node2" in output
        assert hosts.reboots == []
        waiting = group.create_task(
            lock_task(cluster, "bob", lock_timeout=TIMEOUT_S, wait_timeout=60)
        )
        code, output = await finish()
    assert (code, hosts.reboots) == (0, ["node2"]), output
    assert (await waiting)["waited"]


@pytest.mark.long
@pytest.mark.parametrize("ending", ["lost connection", "timeout"])
async def test_command_that_outlives_its_task_prevents_a_reboot(
    cluster: Cluster, hosts: Hosts, ending: str
) -> None:
    tasks, busy, ssh = (hosts.root / name for name in ("firmware.yml", "busy", "ssh"))
    ssh.write_text("#!/bin/sh\nexit 255\n")
    ssh.chmod(0o755)
    os.mkfifo(busy)
    cut = {"ping": {}, "vars": {"ansible_connection": "ssh", "ansible_ssh_executable": str(ssh)}}
    last = cut if ending == "lost connection" else {"command": "sleep 5", "timeout": 1}
    tasks.write_text(json.dumps([{"shell": f"setsid cat {busy} >/dev/null 2>&1 &"}, last]))
    cluster.may_boot.set()
    hosts.need_reboot(["node2"])
    try:
        code, output = await asyncio.to_thread(
            hosts.run, "--limit=node1,node2", blixard_drained_tasks=str(tasks)
        )
        lock = cluster.state("node1").maintenance_lock
        assert code != 0 and lock is not None, output
        assert (lock.nodes, lock.ttl_seconds) == (("node2",), 0)
        assert "node2 may still be running a command of blixard_drained_tasks" in output
        assert f"'blixard node lock release {lock.owner}'" in output

        await lock_task(cluster, lock.owner, state="released")
        code, output = await asyncio.to_thread(hosts.run, "--limit=node2", blixard_health_timeout=1)
        assert "left commands running, from blixard_drained_tasks: cat (" in output
        assert code != 0 and hosts.reboots == []
    finally:
        os.close(os.open(busy, os.O_RDWR))
    code, output = await asyncio.to_thread(hosts.run, "--limit=node2")
    assert (code, hosts.reboots, owner_of(cluster)) == (0, ["node2"], ""), output


@pytest.mark.long
async def test_run_works_under_the_lock_of_a_named_owner(cluster: Cluster, hosts: Hosts) -> None:
    cluster.may_boot.set()
    hosts.need_reboot(["node2"])
    held = (await lock_task(cluster, "patching", reason="May", ttl=7200))["lock"]
    code, output = await asyncio.to_thread(hosts.run, "--limit=node2", "--check")
    assert "cannot start now: patching holds the maintenance lock (May)" in output
    code, output = await asyncio.to_thread(
        hosts.run, "--limit=node2", blixard_lock_owner="patching"
    )
    assert (code, hosts.reboots) == (0, ["node2"]), output
    after = await lock_task(cluster, "patching", state="renewed")
    assert after["lock"] | {"renewed_age_ms": 0} == held | {"renewed_age_ms": 0}


async def test_quorum_check_counts_the_whole_batch(
    cluster: Cluster, play: Play, tmp_path: Path
) -> None:
    def hosts_play(label: str, **keywords: object) -> dict[str, object]:
        acquire = {"nodes": ["{{ inventory_hostname }}"], "endpoint": cluster.endpoints["node1"]}
        tasks = [
            {"blixard.core.blixard_maintenance_lock": acquire | {"ttl": "2h"}, "register": "got"},
            {"debug": {"msg": label + " {{ got.lock.nodes | length }} {{ got.lock.ttl_seconds }}"}},
        ]
        return {"hosts": "all", "gather_facts": False, "tasks": tasks, **keywords}

    book = tmp_path / "batches.yml"
    plays = [hosts_play("serial", serial=1), hosts_play("batch")]
    book.write_text(json.dumps([hosts_play("free", strategy="free", ignore_errors=True), *plays]))
    result = await asyncio.to_thread(play, book, "-i", ",".join(NAMES), "-c", "local")
    assert result.stdout.count("ok: serial 1 7200") == 3, result.stdout + result.stderr
    assert result.stdout.count("ok: batch 1 7200") == 1
    assert result.stdout.count("failed: the cluster would lose its quorum") == 2
    assert "ok: free" not in result.stdout and "use linear, or serial: 1" in result.stdout


@pytest.mark.long
async def test_role_admits_no_second_voter_of_a_batch(cluster: Cluster, play: Play) -> None:
    environment = {"PATH": f"{PROGRAMS}:/usr/bin:/bin", "BLIXARD_ENDPOINT": "{{ endpoints[me] }}"}
    block = [
        {"include_role": {"name": "blixard.core.maintenance_lock"}},
        {"debug": {"msg": "{{ blixard_host_lock.lock.owner }} may reboot"}},
    ]
    variables = {
        "ansible_python_interpreter": sys.executable,
        "endpoints": cluster.endpoints,
        "me": "{{ inventory_hostname }}",
        "blixard_lock_quorum_timeout": 0,
        "blixard_lock_owner": "alice",
    }
    arguments = ("-i", "node1,node2", "-c", "local", "-e", json.dumps(variables))
    result = await asyncio.to_thread(
        play, [{"block": block, "environment": environment}], *arguments
    )
    assert result.stdout.count("alice may reboot") == 1, result.stdout + result.stderr
    assert "would lose its quorum without node1, node2" in result.stdout


async def test_kept_nodes_count_for_the_quorum(cluster: Cluster) -> None:
    await lock_task(cluster, "alice", nodes=["node2"])
    task: dict[str, Any] = {"nodes": ["node3"], "keep_nodes": ["node2", "of-another-cluster"]}
    assert "without node2, node3" in (await lock_task(cluster, "alice", fails=True, **task))["msg"]
    both = await lock_task(cluster, "alice", quorum="ignore", **task)
    assert both["lock"]["nodes"] == ["node2", "node3"]
    unchanged = await lock_task(cluster, "bob", state="released")
    assert unchanged["msg"].startswith("nothing was released, because alice holds")


def test_command_of_recorded_tasks_is_found_until_it_ends(tmp_path: Path) -> None:
    role = ROOT / "ansible_collections/blixard/core/roles/rolling_migration"
    record, tasks = tmp_path / "record", f"blixard_drained_tasks {tmp_path}"
    record.write_text(tasks)
    search = ["sh", str(role / "files/unfinished_tasks.sh"), str(record), "0"]
    environment = os.environ | {"BLIXARD_TASKS": tasks}
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, env=environment) as command:
        found = subprocess.check_output(search, text=True)
    assert found == f"blixard_drained_tasks: cat ({command.pid})\n"
    assert subprocess.check_output(search, text=True) == ""


def test_ad_hoc_command_needs_an_owner(short_dir: Path) -> None:
    command = [PROGRAMS / "ansible", "localhost", "-m", "blixard.core.blixard_maintenance_lock"]
    result = subprocess.run(
        [*command, "-a", f"nodes=node2 endpoint=unix://{short_dir}/api.sock"],
        env={**os.environ, "LC_ALL": "C.UTF-8", "ANSIBLE_HOME": str(short_dir)},
        cwd=ROOT,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode != 0 and "add owner=NAME" in result.stdout, result.stderr


@pytest.mark.long
async def test_no_reboot_after_another_host_has_died(cluster: Cluster, hosts: Hosts) -> None:
    as_from_command_line = {"blixard_health_timeout": "3", "blixard_without_majority": "false"}
    async with run_in_custom_task(hosts, **as_from_command_line) as finish:
        await cluster.stop_host("node3")
        code, output = await finish()
    assert code != 0
    assert "would lose its quorum without node2" in output
    assert (hosts.reboots, owner_of(cluster)) == ([], "")
    async with AsyncClient(cluster.endpoints["node1"]) as client:
        remedies = {found.kind: found.remedy for found in (await client.problems()).problems}
    assert "run the playbook again" in remedies["node_cordoned"]


@pytest.mark.long
async def test_run_that_has_lost_its_lock_stops(cluster: Cluster, hosts: Hosts) -> None:
    async with run_in_custom_task(hosts) as finish:
        await lock_task(cluster, owner_of(cluster), state="released")
        code, output = await finish()
    assert code != 0
    assert "the maintenance lock was released" in output
    assert hosts.reboots == []


@pytest.mark.long
@pytest.mark.parametrize("cluster", [MemberRole.AGENT], indirect=True)
async def test_only_voter_reboots_with_consent(cluster: Cluster, hosts: Hosts) -> None:
    cluster.may_boot.set()
    hosts.need_reboot(["node1"])
    code, output = await asyncio.to_thread(hosts.run, "--limit=node1")
    assert code != 0
    assert (hosts.reboots, owner_of(cluster)) == ([], ""), output
    code, output = await asyncio.to_thread(
        hosts.run, "--limit=node1", blixard_without_majority=True
    )
    assert (code, hosts.reboots, owner_of(cluster)) == (0, ["node1"], ""), output


@pytest.mark.long
@pytest.mark.parametrize("outcome", ["rebooted", "lose its quorum", "Ceph does not allow"])
async def test_controller_asks_again_before_its_own_reboot(
    cluster: Cluster, hosts: Hosts, outcome: str
) -> None:
    delay, log = hosts.root / "delay", hosts.root / "log"
    os.mkfifo(delay)
    log.touch()
    for name, script in (
        ("sleep", f'[ "$1" != 60 ] || cat {delay}'),
        ("logger", f'echo "$@" >{log}'),
        ("ceph", f"[ ! -e {hosts.root}/degraded ] || exit 16"),
        ("systemctl", "echo ceph-osd@1.service loaded active running"),
    ):
        (hosts.root / name).write_text(f"#!/bin/sh\n{script}\n")
        (hosts.root / name).chmod(0o755)
    hosts.need_reboot(["node2"])
    code, output = await asyncio.to_thread(
        hosts.run,
        "--limit=node2",
        blixard_steering_host="node2",
        blixard_wait_for_ceph=True,
        blixard_ceph_command=str(hosts.root / "ceph"),
        blixard_reboot_command=f"echo rebooted >{log}",
        blixard_host_environment={
            "PATH": f"{hosts.root}:{PROGRAMS}:/usr/bin:/bin",
            "BLIXARD_ENDPOINT": cluster.endpoints["node2"],
        },
    )
    assert code == 0, output
    if "quorum" in outcome:
        await cluster.stop_host("node3")
    elif "Ceph" in outcome:
        (hosts.root / "degraded").touch()
    await asyncio.to_thread(delay.write_text, "")
    await asyncio.to_thread(wait_until, log.read_text, "the host has decided", TIMEOUT_S)
    assert outcome in log.read_text()
    assert owner_of(cluster)


@pytest.fixture
def run_role(cluster: Cluster, play: Play, tmp_path: Path) -> RunRole:
    """Run a role's task file on node2. Restarting or stopping a service creates `restarts`."""
    for name, script in (
        ("systemctl", SYSTEMCTL),
        ("etcd-tool", "systemctl restart"),
        ("virsh", "echo '<model>dac</model><baselabel>+0:+0</baselabel>'"),
    ):
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    (tmp_path / "qemu.conf").touch()
    defaults = {
        "ansible_python_interpreter": sys.executable,
        "blixard_outdated": ["node2"],
        "blixard_deb": "blixard.deb",  # the role then changes no file in /usr
        "blixard_runs_guard": False,
        "blixard_guard_unit": str(tmp_path / "guard.service"),
        "blixard_qemu_conf": str(tmp_path / "qemu.conf"),
        "blixard_migration_certificates": str(tmp_path / "migration"),
        "blixard_etcd_tool": "etcd-tool",
        "blixard_etcd_client_url": "",
    }

    async def run(role: str, file: str, **variables: object) -> tuple[int, str]:
        task = {
            "ansible.builtin.import_role": {"name": f"blixard.core.{role}", "tasks_from": file},
            "environment": {
                "PATH": f"{tmp_path}:{PROGRAMS}:/usr/bin:/bin",
                "BLIXARD_ENDPOINT": cluster.endpoints["node2"],
            },
        }
        extra = json.dumps(defaults | variables)
        result = await asyncio.to_thread(play, [task], "-i", "node2,", "-c", "local", "-e", extra)
        return result.returncode, result.stdout + result.stderr

    return run


@pytest.mark.long
@pytest.mark.parametrize(
    ("role", "file", "runs_guard"),
    [
        ("node", "restart_order", False),
        ("node", "guard", True),
        ("node", "guard", False),
        pytest.param(
            "node",
            "migration",
            False,
            marks=pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
        ),
        ("relay", "restart", False),
        ("etcd", "restart", False),
    ],
)
async def test_restart_needs_the_lock(
    cluster: Cluster, run_role: RunRole, tmp_path: Path, role: str, file: str, runs_guard: bool
) -> None:
    await lock_task(cluster, "alice")
    _, output = await run_role(role, file, blixard_runs_guard=runs_guard)
    assert "alice holds the maintenance lock" in output
    assert not (tmp_path / "restarts").exists()
    await lock_task(cluster, "alice", state="released")
    code, output = await run_role(role, file, blixard_runs_guard=runs_guard)
    assert code == 0, output
    assert (tmp_path / "restarts").exists()
    assert not owner_of(cluster)
    if runs_guard or file == "migration":
        await lock_task(cluster, "alice")
        code, output = await run_role(role, file, blixard_runs_guard=runs_guard)
        assert code == 0, f"unchanged settings need no lock: {output}"


@pytest.mark.long
async def test_daemon_that_the_quorum_needs_restarts_only_with_consent(
    cluster: Cluster, run_role: RunRole, tmp_path: Path
) -> None:
    await cluster.stop_host("node3")
    code, output = await run_role("node", "restart_order", blixard_lock_quorum_timeout=0)
    assert "would lose its quorum without node2" in output
    assert code != 0 and not (tmp_path / "restarts").exists()
    code, output = await run_role(
        "node", "restart_order", blixard_without_majority=True, blixard_quorum_attempts=1
    )
    assert code == 0, output
    assert (tmp_path / "restarts").exists()
