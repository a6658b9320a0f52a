# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Creates VMs from archives, and from libvirt domains defined outside Blixard."""

from __future__ import annotations

import tarfile
from typing import Callable

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._http import file_size
from ansible_collections.blixard.core.plugins.module_utils._tenants import require_owner
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, mib
from ansible_collections.blixard.core.plugins.module_utils._vm import find, wait_until

IDLE_TIMEOUT_SECONDS = 300.0
"""Idle timeout. The node sends nothing while it syncs and inspects the disk."""
ZERO_BYTES_PER_SECOND_MIN = 20 << 20
"""The socket buffers can hold all zeros of a sparse upload, which the node then hashes in silence."""


def import_vm(client: Client, params: dict, check_mode: bool) -> dict:
    """Create a VM from the archive at `path`, unless a VM with that name exists."""
    request = dict(_size_fields(params), name=params["name"], root_disk=params["root_disk"] or "", **_initial_fields(params))

    def make() -> dict:
        size = file_size(params["path"])
        return {} if check_mode else _upload(client, request, params["path"], size)

    return _create_if_missing(client, params, check_mode, {"archive": params["path"]}, make)


def adopt(client: Client, params: dict, check_mode: bool) -> dict:
    """Create a VM from a domain unless the name is taken."""
    fields = dict(_size_fields(params), **({"pool": params["pool"]} if params["pool"] else {}))
    request = {"domain": params["domain"], "spec": dict(fields, name=params["name"]), "update_mask": list(fields)}
    request.update(live=params["live"], dry_run=check_mode)

    def make() -> dict:
        if params["live"] or not check_mode:
            return client.stream_last(
                "VmService/AdoptVm", dict(request, **_initial_fields(params)), IDLE_TIMEOUT_SECONDS
            )
        domain = _find_domain(client, params["domain"])
        if domain is None:
            raise ApiError("not_found", f"this node has no domain {params['domain']}", field="domain")
        # Only warn, because an earlier task may shut the domain down.
        return {"warnings": [f"domain {domain['name']}: {domain['problem']}"] if domain["problem"] else []}

    return _create_if_missing(client, params, check_mode, {"domain": params["domain"]}, make)


def list_domains(client: Client, params: dict) -> dict:
    """List the node's domains that are not VMs of the cluster."""
    found = client.call("VmService/ListForeignDomains", {})["domains"]
    found = [domain for domain in found if params["name"] in (None, domain["name"])]
    return {"changed": False, "domains": found, "msg": format_count(len(found), "domain")}


def _upload(client: Client, request: dict, path: str, size: int) -> dict:
    sparse = _is_uncompressed_tar(path)
    idle_timeout = IDLE_TIMEOUT_SECONDS + (size / ZERO_BYTES_PER_SECOND_MIN if sparse else 0)
    return client.upload("VmService/ImportVm", request, path, size, idle_timeout=idle_timeout, sparse=sparse)


def _is_uncompressed_tar(path: str) -> bool:
    try:
        with tarfile.open(path, "r:") as archive:
            return archive.next() is not None
    except tarfile.TarError:
        return False


def _find_domain(client: Client, name: str) -> dict | None:
    return next(iter(list_domains(client, {"name": name})["domains"]), None)


def _size_fields(params: dict) -> dict:
    sizes = {f"{option}_mib": mib(option, params[option]) for option in ("memory", "disk") if params[option]}
    return sizes if params["vcpus"] is None else dict(sizes, vcpus=params["vcpus"])


def _initial_fields(params: dict) -> dict:
    power = "running" if params["start"] else "stopped"
    return {"power": power, "tenant": params["tenant"] or "", "networks": params["networks"] or []}


def _create_if_missing(client: Client, params: dict, check_mode: bool, source: dict, make: Callable[[], dict]) -> dict:
    name = params["name"]
    vm = find(client, name)
    require_owner(f"vm {name}", vm, params["tenant"])
    if vm is not None:
        return {"changed": False, "vm": vm, "msg": f"vm {name} already exists"}
    with map_error_fields({"spec.name": "name"}):
        reply = make()
    result = change_result(f"vm {name}", None, dict(source, start=params["start"], **_size_fields(params)), check_mode)
    result.update(vm=reply.get("vm"), warnings=reply.get("warnings", []))
    if params["wait"] and not check_mode:
        try:
            result["vm"] = wait_until(client, params, "running" if params["start"] else "defined")
        except ApiError as error:
            raise error.with_partial(result)
    return result
