# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations


class ModuleDocFragment:
    """Options shared by the backup modules."""

    DOCUMENTATION = r"""
options:
  store:
    description: A name of the nodes' setting C(backup.stores). It can be left out where there is only one.
    type: str
  node:
    description:
      - The node that opens the store, where nodes do not share its directory. By default it is the node of the VM,
        or the one that is asked.
      - A backup is always taken by the node of its VM.
    type: str
notes:
  - Needs Blixard 0.10.0 or later.
"""

    VMS = r"""
options:
  labels:
    description: The VMs that have all of these labels.
    type: dict
  all:
    description: All VMs that the caller may see.
    type: bool
"""
