#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_rolling_step
short_description: Choose the next step of the role rolling_migration
description:
  - This module is internal to the role P(blixard.core.rolling_migration#role), whose variables and scripts it reads.
  - It inspects a host and the cluster, waits for the conditions of the host's next step, and keeps the record of the
    patch night on the host. The role's tasks perform the steps that change the host or the cluster.
options:
  phase:
    description:
      - V(contact) and V(wait) ask the host's daemon for the nodes, and V(survey) combines the answers of all hosts.
      - V(inspect) finds the work of a host, and V(plan) orders the hosts. V(check) only checks whether the
        daemons may restart in turn.
      - V(turn) and V(conclude) choose a host's first step during and after the turns, and V(next) each further step.
        V(fail) records that a step has failed.
      - V(report) combines the results of all hosts.
    type: str
    choices: [contact, wait, survey, check, inspect, plan, turn, conclude, next, fail, report]
  batch:
    description: With O(phase=turn), the hosts whose turn it is.
    type: list
    elements: str
  lock:
    description: With O(phase=plan), the result of acquiring the maintenance lock.
    type: dict
  performed:
    description: With O(phase=next), whether the host has performed its step, instead of waiting for its batch.
    type: bool
  result:
    description: With O(phase=next) and O(phase=fail), the result of the step.
    type: dict
  request:
    description: The work that the action plugin passes to the host.
    type: str
attributes:
  check_mode:
    support: full
  diff_mode:
    support: none
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
"""

EXAMPLES = r"""
- name: Upgrade and reboot the hosts with the role that uses this module
  ansible.builtin.include_role:
    name: blixard.core.rolling_migration
"""

RETURN = r"""
name:
  description: The host's next step, or an empty string if there is none.
  returned: with O(phase=turn), O(phase=conclude) and O(phase=next)
  type: str
  sample: drain
"""

import json
from collections.abc import Sequence

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import ROLLING_STEP
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._rolling_driver import serve
from ansible_collections.blixard.core.plugins.module_utils._rolling_host import Output


def main() -> None:
    # The request contains whole scripts, which would flood the host's system log.
    module = AnsibleModule(supports_check_mode=True, no_log=True, **ROLLING_STEP)

    def run(argv: Sequence[str], stdin: str) -> Output:
        return Output(*module.run_command(list(argv), data=stdin or None, binary_data=True, expand_user_and_vars=False))

    run_and_exit(module, lambda client, params: serve(client, run, json.loads(params["request"])))


if __name__ == "__main__":
    main()
