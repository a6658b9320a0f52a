# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
name: host_environment
short_description: Make tasks call the daemon of their own host
version_added: 0.17.0
author: Blixard contributors (!UNKNOWN)
description:
  - Returns a value for the keyword C(environment) that replaces the controller's C(BLIXARD_ENDPOINT), which may
    name another cluster, with the socket of the task's host.
  - The value is empty if the controller does not set that variable. A module's option C(endpoint) takes precedence.
options:
  _input:
    description: The daemon's settings, as in the variable C(blixard_settings).
    type: dict
    required: true
"""

EXAMPLES = r"""
- name: List the nodes of this host's cluster
  blixard.core.blixard_node_info:
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
"""

RETURN = r"""
_value:
  description: Environment variables.
  type: dict
"""

import os


def host_environment(settings):
    if not os.environ.get("BLIXARD_ENDPOINT"):
        return {}
    run_dir = settings.get("node", {}).get("run_dir") or "/run/blixard"
    socket = settings.get("transport", {}).get("http", {}).get("unix_socket") or os.path.join(run_dir, "api.sock")
    return {"BLIXARD_ENDPOINT": "unix://" + socket}


class FilterModule:
    def filters(self):
        return {"host_environment": host_environment}
