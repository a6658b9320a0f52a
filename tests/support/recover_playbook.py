"""Plans as the playbook recover does, and carries the plan out on an `OperatedCluster`.

The findings, the decisions and the commands are the real ones. Only Ansible and systemd are
missing, which tests/system/lab/test_recover.py covers.
"""

from __future__ import annotations

import asyncio
import json
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from ansible_collections.blixard.core.plugins.plugin_utils import _recovery
from blixard.daemon.cluster.examination import examine
from blixard.daemon.joining.rejoin import rejoin
from tests.support.clusters.operated import WAIT_SECONDS, OperatedCluster
from tests.support.runbook import run_blocks
from tests.support.waiting import until

Json = dict[str, Any]


async def plan(
    cluster: OperatedCluster,
    *,
    unreachable: Sequence[str] = (),
    lost_nodes: Sequence[str] = (),
    replaced_drives: Sequence[str] = (),
    has_state_backup: bool = False,
    pools: Sequence[str] = (),
) -> Json:
    """Return the plan that the playbook shows."""
    findings = [
        {"host": name, "is_reachable": name not in unreachable}
        | ({} if name in unreachable else await _examine(cluster, name))
        for name in cluster.hosts
    ]
    found = _recovery.plan_recovery(findings, lost_nodes, replaced_drives, has_state_backup, pools)
    vms = []
    if found["has_quorum"] and not found["obstacles"] and (options := _node_options(found)):
        line = f"cluster recovery restore-vms --dry-run {options}"
        vms = (await _json(cluster, line, found["seed"]))["vms"]
    paths = {path for vm in vms for path in vm["local_pools"].values()}
    mounted = {
        host: [path for path in paths if any(Path(path).glob(f"blixard-local-*-{node}"))]
        for node, host in found["reinstalled"].items()
    }
    return _recovery.with_vms(found, vms, mounted)


async def carry_out(cluster: OperatedCluster, found: Json) -> dict[str, str]:
    """Run the steps of a plan for a surviving cluster. Return the error of each failed VM."""
    assert not found["obstacles"] and found["method"] not in {"site", "import"}, found
    seed = found["seed"]
    for name in found["survivors"]:
        await cluster[name].stop()
    for name in found["discard_log"]:
        await cluster[name].stop()
        shutil.move(cluster[name].data_dir / "raft", cluster[name].data_dir / "raft.lost")
    if found["method"] == "recover":
        reports = {name: await _examine(cluster, name) for name in found["survivors"]}
        seed = _recovery.newest_log({name: r["report"]["log"] for name, r in reports.items()})
    if method := found["method"]:
        option = "--restore cluster.state" if method == "restore" else f"--{method}"
        await run_blocks(cluster, f"blixardd {option}", node=seed)
    for name in (seed, *found["start"]):
        if cluster[name].daemon is None:
            await cluster[name].start()
    for join in found["joins"]:
        if join["host"] != seed:
            await _join(cluster, seed, join)
    for drive in found["drives"]:
        line = f"pool accept-empty {drive['pool']} --node {drive['node']}"
        await _until_accepted(cluster, line, seed)
    if options := "--hosts-are-off" if found["restores_all_vms"] else _node_options(found):
        return await restore_vms(cluster, options, seed)
    return {}


async def restore_vms(cluster: OperatedCluster, options: str, node: str) -> dict[str, str]:
    result = await _json(cluster, f"cluster recovery restore-vms {options}", node)
    return {vm["name"]: vm["error"] for vm in result["vms"] if vm["error"]}


async def _examine(cluster: OperatedCluster, name: str) -> Json:
    host = cluster[name]
    report = await asyncio.to_thread(examine, host.load_settings())
    status = await _json(cluster, "status --all", name) if host.daemon else {}
    return {"report": msgspec.to_builtins(report), "status": status}


async def _json(cluster: OperatedCluster, line: str, node: str) -> Json:
    done = await cluster.command(*line.split(), "--output", "json", node=node)
    assert done.stdout, f"blixard {line}: {done.stderr}"
    return json.loads(done.stdout)


def _node_options(found: Json) -> str:
    options = [f"--node={name}" for name in found["nodes"]]
    return " ".join([*options, *(f"--lost-node={name}" for name in found["lost_nodes"])])


async def _until_accepted(cluster: OperatedCluster, line: str, node: str) -> None:
    await until(
        lambda: cluster.try_run(line, node=node),
        seconds=WAIT_SECONDS,
        holds=lambda result: result[0] == 0,
        poll_seconds=5,
    )


async def _join(cluster: OperatedCluster, seed: str, join: Json) -> None:
    host, daemon = cluster[join["host"]], cluster[seed].daemon
    assert daemon
    purpose = ["--replace", host.name, "--yes"] if join["replaces"] else ["--role", join["role"]]
    created = await cluster.command("cluster", "token", "create", "--quiet", *purpose, node=seed)
    assert created.returncode == 0, created.stderr
    token, address = created.stdout.strip(), daemon.addresses["https"]
    if join["rejoins"]:
        await rejoin(host.load_settings(), [address], token)
        await host.start()
    else:
        if host.daemon is None:
            await host.start()
        token_file = host.root / "token"
        token_file.touch(mode=0o600)
        token_file.write_text(token)
        line = f"cluster join {address} --token-file {token_file}"
        await asyncio.gather(host.restart_after_join(), cluster.run(line, node=host.name))
    await until(
        lambda: _json(cluster, "cluster status", seed),
        seconds=WAIT_SECONDS,
        holds=lambda reply: not {m["state"] for m in reply["members"]} & {"joining", "catching_up"},
        poll_seconds=1,
    )
