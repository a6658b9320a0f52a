# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Finds out what a host needs, and what forbids a run. Changes nothing but the package lists."""

from __future__ import annotations

import time
from dataclasses import asdict, replace

from ansible_collections.blixard.core.plugins.module_utils import _rolling_cluster as cluster
from ansible_collections.blixard.core.plugins.module_utils import _rolling_record as records
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._rolling_host import HostShell, PackagePlan, parse_package_plan
from ansible_collections.blixard.core.plugins.module_utils._rolling_model import Host, Json, Options


def contact(client: Client, shell: HostShell, request: Json) -> Json:
    """Return the name of the host's node, and all nodes as its daemon sees them."""
    name = request["node"] or shell.run("blixard", "cert", "show", "--quiet").stdout.strip() or request["host_name"]
    try:
        if request["waits"]:
            cluster.wait_for_node(client, name, request["options"]["health_timeout"])
        nodes, can_miss = cluster.list_nodes(client)
    except ApiError as error:
        return {"node": name, "obstacle": f"the daemon does not respond: {error.task_message()}"}
    return {"node": name, "nodes": [asdict(node) for node in nodes], "can_miss": can_miss}


def reboot_reasons(shell: HostShell, options: Options, changes_release: bool) -> dict[str, str]:
    if changes_release:
        return {"release": "upgrade to Debian 13"}
    if options.reboot_reason is None and not options.reboot_check_tasks:
        return shell.reboot_reasons()
    return {"reboot-reason": options.reboot_reason} if options.reboot_reason else {}


def outdated_vms(client: Client, shell: HostShell, options: Options, host: Host) -> list[str]:
    uuids = shell.outdated_guests() if options.migrate_outdated and host.has_guests else []
    return [vm["spec"]["name"] for vm in cluster.list_vms(client, host.node) if vm["uuid"] in uuids] if uuids else []


def uses_apt(options: Options) -> bool:
    return options.upgrade != "never" and not options.upgrade_tasks


def inspect(client: Client, shell: HostShell, options: Options, request: Json) -> Json:
    """Return the host, its node and its record.

    :raises ApiError: if the host cannot be inspected.
    """
    check_mode, release = request["check_mode"], request["release"]
    unfinished = shell.unfinished_tasks(0 if check_mode else options.health_timeout)
    node = cluster.find_node(client, request["node"])
    boot_id, baseline = shell.boot_id(), shell.read(shell.baseline_file)
    host = Host(
        name=request["host"],
        node=node.name,
        has_guests=not node.is_witness,
        is_controller=options.steering_host == request["host"] if options.steering_host else boot_id == request["controller_boot_id"],
        is_approved=options.approved_hosts is None or request["host"] in options.approved_hosts,
        runs_etcd=request["runs_etcd"],
        ceph_daemons=shell.ceph_daemons() if options.wait_for_ceph else [],
        changes_release=request["is_release_unfinished"] or (options.debian_release == "13" and release == "Debian 12"),
        is_resumed=node.has_own_cordon,
        was_drained=node.state == "drained",
        has_baseline=baseline is not None,
        has_booted_since_baseline=baseline is not None and baseline.get("boot_id", boot_id) != boot_id,
    )
    vms = cluster.list_vms(client, node.name) if host.has_guests else []
    plan = _plan_packages(shell, options, host, request)
    upgrades = options.upgrade != "never" and not host.changes_release
    host = replace(
        host,
        needs_upgrade=upgrades and bool(plan.upgrades or options.upgrade_tasks),
        packages=[upgrade["name"] for upgrade in plan.upgrades],
        waiting_updates=plan.waiting,
        reboot_reasons=reboot_reasons(shell, options, host.changes_release),
        outdated_vms=outdated_vms(client, shell, options, host),
        pinned_vms=[vm["spec"]["name"] for vm in vms if vm["home"] == node.name],
    )
    obstacles = [*_guest_obstacles(client, shell, options, host, vms), plan.error, *_release_obstacles(options, host, release, vms)]
    if unfinished:
        obstacles.append(
            f"an earlier run has left commands running, from {unfinished}. Wait until they have ended. "
            f"If a reboot may interrupt them, delete {shell.tasks_file} on the host"
        )
    host, drain = replace(host, obstacles=list(filter(None, obstacles))), {}
    if host.has_guests and (host.reboot_reasons or host.needs_upgrade or host.outdated_vms):
        try:
            drain = cluster.plan_drain(client, node.name, options)
            host = replace(host, drain_plan=drain["operation"], drain_warnings=drain.get("warnings", []))
        except ApiError as error:
            host = replace(host, drain_obstacle=error.message)
    return {
        "host": asdict(host),
        "node": asdict(node),
        "baseline": baseline,
        "record": _current_record(client, shell, node.name),
        "time": time.time(),
        "changed": bool(check_mode and (host.reboot_reasons or host.renewable_vms) and drain.get("changed")),
        "msg": drain.get("msg", ""),
        "warnings": drain.get("warnings", []),
    }


def _plan_packages(shell: HostShell, options: Options, host: Host, request: Json) -> PackagePlan:
    if host.changes_release and not request["is_release_unfinished"]:
        plan = parse_package_plan(shell.run(*shell.script("release_upgrade.sh", "simulate")))
    elif uses_apt(options) and not host.changes_release:
        plan = parse_package_plan(shell.packages("preview" if request["check_mode"] else "plan"))
    else:
        return PackagePlan([], [], "")
    return plan._replace(error=plan.error and f"the packages cannot be upgraded: {plan.error}")


def _guest_obstacles(client: Client, shell: HostShell, options: Options, host: Host, vms: list[Json]) -> list[str]:
    try:
        guests = shell.guests() if host.has_guests else {}
    except ApiError as error:
        return [error.message]

    def unmanaged(known: list[Json]) -> list[str]:
        uuids = {vm["uuid"] for vm in known}
        return [name for uuid, name in guests.items() if uuid not in uuids and name not in options.expendable_guests]

    # A VM that is migrating to this host is still recorded on its source node.
    names = ", ".join(unmanaged(vms) and unmanaged(cluster.list_vms(client)))
    advice = "Shut them down, or list them in blixard_expendable_guests"
    return [f"guests that Blixard does not manage are running: {names}. {advice}"] if names else []


def _release_obstacles(options: Options, host: Host, release: str, vms: list[Json]) -> list[str]:
    found = []
    if options.debian_release and release not in ("Debian 12", "Debian 13"):
        found.append(f"blixard_debian_release needs Debian 12 or 13, and the host runs {release}")
    if host.changes_release and host.is_controller:
        found.append("the upgrade to Debian 13 would replace the Python in which Ansible runs: use another controller")
    if host.changes_release and options.unmovable == "refuse":
        # No drain plan reveals these VMs while all hosts still have the same QEMU.
        specs = [vm["spec"] for vm in vms if vm["status"]["state"] in ("running", "paused") and vm["spec"]["hyperv"]]
        names = ", ".join(spec["name"] for spec in specs if max(spec["vcpus"], spec["max_vcpus"] or 0) > 1)
        if names:
            advice = "Stop them, or set blixard_unmovable=shut_down"
            found.append(f"VMs with hyperv and several vCPUs cannot be live-migrated to Debian 13: {names}. {advice}")
    return found


def _current_record(client: Client, shell: HostShell, node: str) -> Json | None:
    stored = shell.read(shell.record_file)
    if stored is None:
        return None
    record = records.with_interruption(records.parse(stored))
    if record.is_open:
        record = records.updated(record, shell.observe(cluster.list_operations(client, node)), node)
    return asdict(replace(record, versions={}))
