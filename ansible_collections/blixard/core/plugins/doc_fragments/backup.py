# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations


class ModuleDocFragment:
    """Options shared by the backup modules."""

    DOCUMENTATION = r"""
options:
  store:
    description: >-
      Name of a backup store in the nodes' C(backup.stores) setting. Optional if only one store is
      configured. To initialize or read an off-site copy, give a name from C(backup.buckets).
    type: str
  node:
    description:
      - The node that opens the store, if the nodes do not share the store's directory. The default
        is the VM's node, or the node that receives the request. A restore that creates a VM places
        it like a new VM.
      - A backup is always taken by the node that hosts the VM.
    type: str
"""

    VMS = r"""
options:
  labels:
    description: Select the VMs that have all of these labels.
    type: dict
  all:
    description: Select all VMs that the caller is authorized to see.
    type: bool
"""
