# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Chooses the recovery that loses least, from what the role ``recover`` has found on the hosts. Pure.

A node counts as lost only if the operator names it. Any other node that does not respond may still run its guests,
and may have the newest Raft log, so no step takes its VMs or forms a cluster without it.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field

LOST_NODES = "blixard_recover_lost_nodes"
REPLACED_DRIVES = "blixard_recover_replaced_drives"


@dataclass
class Plan:
    """The result. The first five lists are sentences for the operator, and the role runs the rest.

    `method` says how the cluster gets a quorum: '' if it has one or only needs its daemons started, ``recover``,
    ``restore`` or ``rebuild`` for that option of blixardd on `seed`, ``site`` for the role recover_site, and
    ``import`` for a new cluster with the VMs of the pools.

    `install`, `start`, `survivors` and `discard_log` name inventory hosts, and `nodes` and `lost_nodes` name the
    nodes whose VMs are brought back. `joins` has the keys host, node, role, replaces and rejoins.
    """

    survived: list[str] = field(default_factory=list)
    steps: list[str] = field(default_factory=list)
    losses: list[str] = field(default_factory=list)
    left_alone: list[str] = field(default_factory=list)
    obstacles: list[str] = field(default_factory=list)
    method: str = ""
    seed: str = ""
    has_quorum: bool = False
    install: list[str] = field(default_factory=list)
    start: list[str] = field(default_factory=list)
    survivors: list[str] = field(default_factory=list)
    discard_log: list[str] = field(default_factory=list)
    joins: list[dict] = field(default_factory=list)
    drives: list[dict] = field(default_factory=list)
    nodes: list[str] = field(default_factory=list)
    lost_nodes: list[str] = field(default_factory=list)
    reinstalled: dict[str, str] = field(default_factory=dict)
    restores_all_vms: bool = False


class Host:
    """One host's findings: the output of ``blixardd --examine`` and of ``blixard status``, if there is any."""

    def __init__(self, found: Mapping) -> None:
        report, status = found.get("report") or {}, found.get("status") or {}
        self.name, self.error = found["host"], found.get("error") or ""
        self.is_reachable, self.is_installed = bool(found["is_reachable"]), bool(report)
        self.node = report.get("node") or found.get("node") or self.name
        self.can_install, self.role = bool(found.get("can_install")), found.get("role") or ""
        self.has_joined_as_witness = bool(report.get("is_witness"))
        self.is_witness = self.has_joined_as_witness or bool(found.get("is_witness"))
        self.log = report.get("log") or {"condition": "missing"}
        self.data = report.get("data") or {}
        self.is_running = bool(status)
        self.cluster = status.get("cluster") or {}
        self.members = {member["name"]: member for member in status.get("members") or ()}
        self.problems = status.get("problems") or []

    @property
    def has_quorum(self) -> bool:
        return bool(self.cluster.get("cluster_id"))

    @property
    def has_log(self) -> bool:
        return self.log["condition"] == "intact"

    @property
    def is_new(self) -> bool:
        """Whether the host has nothing, or only the empty cluster that a new daemon creates."""
        has_records = (
            self.data.get("recovered") or self.data.get("unknown") or self.cluster.get("vms")
        )
        has_peers = max(len(self.roles), len(self.cluster.get("nodes") or ())) > 1
        is_recovered = self.log.get("incarnation", 0) > 1
        has_lost_its_log = bool(self.data) and not self.has_log
        return not (
            has_records
            or has_peers
            or is_recovered
            or has_lost_its_log
            or self.has_joined_as_witness
        )

    @property
    def roles(self) -> dict[str, str]:
        """The role of each member that the host knows."""
        return (
            {name: member["role"] for name, member in self.members.items()}
            or self.data.get("members")
            or {}
        )

    def describe(self) -> str:
        if not self.is_reachable:
            return f"is unreachable, and its condition is unknown ({self.error})"
        if self.is_new:
            return "has no data of a cluster" if self.is_installed else "has no Blixard installed"
        data = f"the records of {len(self.data.get('recovered') or ())} VMs, volumes and replicas"
        if self.log["condition"] == "missing":
            return f"has lost its Raft log, and has {data}"
        if not self.has_log:
            return f"has {data}, and a Raft log that cannot be used ({self.log['error']})"
        if not self.is_running:
            return f"has its Raft log and {data}, but its daemon does not respond"
        return "is running, " + ("with a quorum" if self.has_quorum else "without a quorum")


def plan_recovery(
    findings: Sequence[Mapping],
    lost_nodes: Sequence[str] = (),
    replaced_drives: Sequence[str] = (),
    has_state_backup: bool = False,
    pools: Sequence[str] = (),
) -> dict:
    """Return the plan for the hosts. `with_vms` completes it."""
    hosts = [Host(found) for found in findings]
    plan = Plan(
        survived=[f"{host.name} {host.describe()}" for host in hosts],
        lost_nodes=sorted(set(lost_nodes)),
    )
    reached = [host for host in hosts if host.is_reachable]
    former = [host for host in reached if not host.is_new]
    plan.obstacles += _contradictions(reached, former, plan.lost_nodes)
    if not plan.obstacles and former:
        _plan_for_cluster(plan, hosts, former, has_state_backup)
        _plan_drives(plan, replaced_drives, [host.node for host in reached if not host.is_witness])
    elif not plan.obstacles:
        _plan_for_new_hosts(plan, hosts, has_state_backup, pools)
    return asdict(plan)


def _contradictions(
    reached: Sequence[Host], former: Sequence[Host], lost_nodes: Sequence[str]
) -> Iterator[str]:
    if not reached:
        yield "No host is reachable."
    for host in reached:
        if host.error:
            yield f"{host.name} cannot be examined: {host.error}"
        elif host.node in lost_nodes:
            yield f"{host.name} responds, so node {host.node} is not lost. Remove it from {LOST_NODES}."
        elif not host.data and host.log["condition"] != "missing":
            yield f"{host.name} has a Raft log but no directory pki. Put that directory back, or reinstall the host."
        elif not (host.is_installed or host.can_install):
            yield f"{host.name} needs Blixard. Set blixard_deb or blixard_wheel."
    names = [host.node for host in reached]
    for name in sorted({name for name in names if names.count(name) > 1}):
        yield f"Several hosts have the node name {name}."
    clusters = {host.name: host.data["cluster_id"] for host in former if host.data}
    if len(set(clusters.values())) > 1:
        yield f"The hosts have data of different clusters: {clusters}. Exclude the foreign hosts with --limit."
    if len({host.log["incarnation"] for host in former if host.has_quorum and host.has_log}) > 1:
        yield "The cluster runs twice, because it was recovered while its former nodes had a quorum. Stop one side."


def _plan_for_cluster(
    plan: Plan, hosts: Sequence[Host], former: Sequence[Host], has_state_backup: bool
) -> None:
    """Plan for hosts of which at least one has data of the cluster."""
    with_log = [host for host in former if host.has_log]
    incarnation = max((host.log["incarnation"] for host in with_log), default=0)
    current = [host for host in with_log if host.log["incarnation"] == incarnation]
    # Only the leader knows which members respond.
    informant = max(
        current or former,
        key=lambda host: (
            host.cluster.get("leader") == host.node,
            host.has_quorum,
            host.is_running,
            len(host.roles),
        ),
    )
    members, reached = informant.roles, [host for host in hosts if host.is_reachable]
    roles = {name: role for host in former for name, role in host.roles.items()} | members
    known = {*members, *(node["name"] for node in informant.cluster.get("nodes") or ())}
    absent = sorted((known if informant.has_quorum else {*roles}) - {host.node for host in reached})
    plan.obstacles += (
        f"{LOST_NODES} names {name}, which is not a node of the cluster."
        for name in plan.lost_nodes
        if name not in absent and all(host.node != name for host in hosts)
    )
    unknown = [name for name in absent if name not in plan.lost_nodes]
    # A witness has neither the keys for a join nor the backup stores.
    seed = max(current or former, key=lambda host: (not host.is_witness, host.has_quorum, host is informant))
    plan.seed, plan.has_quorum = seed.name, seed.has_quorum
    voters = {name for name, role in members.items() if role == "voter"}
    voting = [host for host in current if host.node in voters]
    if not informant.has_quorum and 2 * len(voting) <= len(voters):
        # The members that a host remembers can be out of date, so an unreachable host also counts.
        unknown = unknown or [h.name for h in hosts if not h.is_reachable][len(plan.lost_nodes) :]
        plan.obstacles += map(_may_survive, unknown)
        _choose_method(
            plan, former, [host for host in current if not host.is_witness], has_state_backup
        )
        members, current = {}, []
    elif not informant.has_quorum and all(host.is_running for host in voting):
        plan.obstacles.append(
            "A majority of the voters is running, but has no leader. Repair the network between them, or see "
            "docs/operations/changing-addresses.md if their addresses have changed."
        )
    else:
        plan.left_alone += (
            f"Node {name} and its VMs. Only if its host is powered off for good, add it to {LOST_NODES}."
            for name in unknown
        )
    for name in (*plan.lost_nodes, *(host.node for host in reached if host.is_new)):
        if informant.has_quorum and informant.members.get(name, {}).get("state") == "ready":
            plan.obstacles.append(
                f"Node {name} still responds to the leader, so it is neither lost nor reinstalled."
            )
    for host in sorted(
        reached, key=lambda host: host.is_witness
    ):  # A witness is accepted after the other voters.
        member_id = informant.members.get(host.node, {}).get("id", host.log.get("member_id"))
        is_member = host in current and host.node in members and member_id == host.log["member_id"]
        _plan_host(plan, host, roles, is_member=is_member, replaces=host.node in members)
    is_paused = any(problem["kind"] == "restore_pause" for problem in informant.problems)
    plan.restores_all_vms = plan.method in {"restore", "rebuild"} or (is_paused and not unknown)
    plan.lost_nodes = [name for name in plan.lost_nodes if name in absent]
    _plan_vms(plan, informant.problems, {host.node for host in reached if not host.is_witness})


def _may_survive(name: str) -> str:
    return (
        f"{name} does not respond, and may still have the cluster's newest Raft log or run its VMs. Bring it back. "
        f"Only if its host is powered off for good, add its node to {LOST_NODES}."
    )


def _choose_method(
    plan: Plan, former: Sequence[Host], with_log: Sequence[Host], has_state_backup: bool
) -> None:
    """Choose how a cluster that cannot regain its quorum gets a new one."""
    if with_log:
        plan.method, plan.seed = "recover", with_log[0].name  # See `newest_log`.
        plan.survivors = [host.name for host in with_log]
        plan.steps.append(
            f"Stop the daemons of {', '.join(plan.survivors)}, and recover the cluster from the newest of their Raft "
            "logs. Guests keep running."
        )
        plan.losses.append(
            "Changes that only the lost Raft logs had, unless a surviving disk describes them."
        )
        return
    candidates = [host for host in former if not host.data["obstacle"]]
    if not candidates:
        plan.obstacles += (
            f"No cluster can be rebuilt on {host.name}: {host.data['obstacle']}." for host in former
        )
        return
    seed = max(
        candidates,
        key=lambda host: (host.data["version"]["incarnation"], host.data["version"]["log_index"]),
    )
    plan.seed, plan.method = seed.name, "restore" if has_state_backup else "rebuild"
    if has_state_backup:
        plan.steps.append(f"Restore the state backup on {seed.name}. Guests keep running.")
        plan.losses.append(
            "API tokens, and changes since the state backup that no surviving disk describes."
        )
    else:
        plan.steps.append(
            f"Rebuild the cluster from the descriptions on {seed.name}. Guests keep running."
        )
        plan.losses.append(
            f"{'; '.join(seed.data['losses'])}. A state backup in blixard_recover_state_file keeps most of these."
        )


def _plan_host(
    plan: Plan, host: Host, roles: Mapping[str, str], *, is_member: bool, replaces: bool
) -> None:
    if host.log["condition"] == "unusable":
        plan.discard_log.append(host.name)
        plan.steps.append(f"Move the Raft log of {host.name} aside.")
    if host.is_new and host.can_install:
        plan.install.append(host.name)
        plan.steps.append(f"Set {host.name} up as the inventory describes.")
    if is_member and not host.is_running:
        plan.start.append(host.name)
        plan.steps.append(f"Start the daemon of {host.name}.")
    if is_member or (host.name == plan.seed and plan.method in {"restore", "rebuild"}):
        return
    role = roles.get(host.node) or host.role or ("voter" if host.is_witness else "")
    rejoins = not (host.is_new or host.has_log)
    plan.joins.append(
        {
            "host": host.name,
            "node": host.node,
            "role": role,
            "replaces": replaces,
            "rejoins": rejoins,
        }
    )
    if host.is_new and host.node in roles:
        plan.reinstalled[host.node] = host.name
    if replaces:
        plan.steps.append(
            f"Replace the member {host.node} with the host {host.name}, and keep the VMs whose disks have survived. "
            + (
                "Guests keep running."
                if rejoins
                else "The former system of that node must stay off."
            )
        )
    elif plan.survivors != [host.name]:
        plan.steps.append(f"Join {host.name} as the node {host.node}.")


def _plan_vms(plan: Plan, problems: Iterable[Mapping], reached_nodes: set[str]) -> None:
    nodes = set(plan.reinstalled)
    for problem in problems:
        if problem["kind"] == "vm_disk_lost" and problem["node"] in reached_nodes:
            nodes.add(problem["node"])
        elif problem["kind"] in {"vm_rolled_back", "pool_empty"}:
            plan.left_alone.append(f"{problem['summary']}: {problem['remedy']}.")
    plan.nodes = sorted(nodes & reached_nodes)
    if plan.restores_all_vms:
        plan.steps.append(
            "Restore each lost disk from its best recovery point, and start the VMs that were running."
        )
        return
    if plan.lost_nodes:
        plan.steps.append(
            f"Bring the VMs of {', '.join(plan.lost_nodes)} back on other nodes. Those hosts must stay off."
        )
    if plan.nodes:
        plan.steps.append(
            f"Restore the lost disks of {', '.join(plan.nodes)} from their best recovery points."
        )


def _plan_drives(plan: Plan, replaced_drives: Sequence[str], reached_nodes: Sequence[str]) -> None:
    for entry in replaced_drives:
        node, _colon, pool = entry.rpartition(":")
        if not pool or node not in {"", *reached_nodes}:
            plan.obstacles.append(
                f"{REPLACED_DRIVES} has '{entry}'. Write NODE:POOL with a reachable node, or POOL."
            )
            continue
        plan.drives.append({"node": node, "pool": pool})
        plan.nodes = sorted({*plan.nodes, *([node] if node else reached_nodes)})
        place = f" on {node}" if node else ""
        plan.steps.append(
            f"Accept the empty storage of pool {pool}{place}, and restore the disks that it held."
        )


def _plan_for_new_hosts(
    plan: Plan, hosts: Sequence[Host], has_state_backup: bool, pools: Sequence[str]
) -> None:
    """Plan for hosts of which none has data of the cluster."""
    if not (has_state_backup or pools):
        plan.obstacles.append(
            "No reachable host has data of a cluster. Set blixard_recover_keys and a state backup, or list the "
            "surviving pools in blixard_pools."
        )
        return
    plan.obstacles += (
        f"{host.name} does not respond, and may still run the cluster. Bring it back. Only if it is powered off for "
        "good, remove it from the inventory."
        for host in hosts
        if not host.is_reachable
    )
    plan.method, plan.seed = "site" if has_state_backup else "import", hosts[0].name
    plan.install = [host.name for host in hosts if host.can_install]
    plan.start = [host.name for host in hosts if not host.can_install]
    if has_state_backup:
        plan.steps.append("Restore the state backup, join the hosts, and bring the VMs back.")
        plan.losses += (
            "API tokens, and changes since the state backup that no surviving disk describes.",
            "For each disk that has not survived, the writes since its last backup.",
        )
    else:
        plan.steps.append(
            f"Create a new cluster, and import the VMs of the pools {', '.join(pools)} as stopped VMs."
        )
        plan.losses.append(
            "The former cluster's ID, keys, tokens and settings, and all VMs outside those pools. A state backup with "
            "blixard_recover_keys keeps more."
        )
    plan.steps.append("All systems of the former cluster must stay off.")


def newest_log(logs: Mapping[str, Mapping]) -> str:
    """Return the host from whose Raft log to recover the cluster. The daemons must be stopped."""
    for host, log in logs.items():
        if log["error"]:
            raise ValueError(
                f"the Raft log of {host} may be the newest, and cannot be read: {log['error']}"
            )
    return max(
        logs, key=lambda host: (logs[host]["incarnation"], logs[host]["term"], logs[host]["index"])
    )


def with_vms(plan: Mapping, vms: Sequence[Mapping], mounted: Mapping[str, Sequence[str]]) -> dict:
    """Return the plan with the loss of each VM, and with the ID that confirms the plan.

    :param vms: the result of ``restore-vms --dry-run``.
    :param mounted: for each reinstalled host, the paths in which it has a local pool's directory.
    """
    completed = Plan(**json.loads(json.dumps(plan)))
    replaced = {(drive["node"], drive["pool"]) for drive in completed.drives}
    lost_vms = []
    for vm in vms:
        node, host = vm["node"], completed.reinstalled.get(vm["node"])
        pools = {
            name: path for name, path in vm["local_pools"].items() if (node, name) not in replaced
        }
        for name, path in pools.items() if host else ():
            obstacle = (
                f"{host} lacks the files of pool {name} in {path}. Mount the pool's drive. If the drive is new, add "
                f"{node}:{name} to {REPLACED_DRIVES}."
            )
            if path not in mounted.get(host, ()) and obstacle not in completed.obstacles:
                completed.obstacles.append(obstacle)
        is_emptied = len(pools) < len(vm["local_pools"]) or any(
            ("", name) in replaced for name in vm["shared_pools"]
        )
        if vm["is_lost"] or is_emptied or (host and vm["uses_data_directory"]):
            lost_vms.append(vm["name"])
            completed.losses.append(f"VM {vm['name']} {vm['loss']}.")
        elif host:
            completed.survived.append(f"VM {vm['name']} has its disks in a pool that has survived")
    # A newer backup changes the text of a loss, but does not need a new confirmation.
    identity = json.dumps([completed.steps, sorted(lost_vms)]).encode()
    return asdict(completed) | {"id": f"plan-{hashlib.sha256(identity).hexdigest()[:8]}"}
