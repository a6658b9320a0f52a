# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Deletes what any run of the role has created in the cluster: cleanup.py [API_SOCKET]

After an interruption, the hosts run this script without the controller, so it cannot use the collection's modules.
All hosts may run it at once.
"""

from __future__ import annotations

import http.client
import json
import re
import socket
import sys
import time
from contextlib import closing

NAME = re.compile(r"blixard-verify-[0-9a-f]{8}(-.+)?")
LABEL = "blixard-verify"
TIMEOUT_SECONDS = 120


def call(path, method, **request):
    """Call the API. :raises OSError: if the call fails."""
    with closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(TIMEOUT_SECONDS)
        connection.sock.connect(path)
        connection.request("POST", f"/v1/{method}", json.dumps(request), {"Content-Type": "application/json"})
        response = connection.getresponse()
        reply = json.load(response)
    if response.status != 200:
        raise OSError(reply["error"]["message"])
    return reply


def is_test_guest(vm):
    """Require both marks, because a user can give any VM the label."""
    return NAME.fullmatch(vm["name"]) and LABEL in vm["labels"]


def leftovers(path):
    """Yield a description of each remaining resource, with the method and the request that remove it."""
    for vm in call(path, "VmService/ListVms")["vms"]:
        if is_test_guest(vm["spec"]):
            name = vm["spec"]["name"]
            for operation in call(path, "OperationService/ListOperations", vm_name=name, running=True)["operations"]:
                if operation["name"] == name:
                    yield f"migration of {name}", "OperationService/CancelOperation", {"id": operation["id"]}
            yield f"VM {name}", "VmService/DeleteVm", {"name": name, "force": True}
    for disk in call(path, "NodeService/ListOldDisks")["old_disks"]:
        if NAME.fullmatch(disk["name"]):
            yield f"old disk {disk['id']}", "NodeService/DeleteOldDisk", {"id": disk["id"]}
    for network in call(path, "NetworkService/ListNetworks")["networks"]:
        name = network["spec"]["name"]
        if NAME.fullmatch(name):
            yield f"network {name}", "NetworkService/DeleteNetwork", {"name": name}
    for image in call(path, "VmImageService/ListVmImages")["images"]:
        if NAME.fullmatch(image["name"]):
            request = {"name": image["name"], "version": image["version"]}
            yield f"image {image['name']}", "VmImageService/DeleteVmImage", request
    for store in call(path, "VmService/ListVmBackupStores")["stores"]:
        if not store["problem"]:
            listing = call(path, "VmService/ListVmBackups", store=store["name"])
            ids = [
                backup["id"]
                for backup in listing["backups"]
                if is_test_guest(backup) and backup["cluster_id"] == listing["cluster_id"]
            ]
            if ids:
                yield f"backups in {store['name']}", "VmService/DeleteVmBackups", {"store": store["name"], "backups": ids}


def delete_leftovers(path):
    """Request each deletion once, and describe the resources that still existed."""
    remaining = []
    try:
        for description, method, request in leftovers(path):
            try:
                call(path, method, **request)
                remaining.append(f"{description} is being deleted")
            except OSError as error:
                remaining.append(f"{description}: {error}")
    except OSError as error:
        remaining.append(f"cannot list the resources: {error}")
    return remaining


def main(path="/run/blixard/api.sock"):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while remaining := delete_leftovers(path):
        if time.monotonic() > deadline:
            sys.exit("; ".join(remaining))
        time.sleep(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
