# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations


class ModuleDocFragment:
    """Options of the modules that export cluster data to a file."""

    DOCUMENTATION = r"""
options:
  dest:
    description:
      - The file to write, on the machine where the call is made, see O(transport). Its directory must exist.
      - It is verified by its checksum, gets mode 0600, and replaces an older file atomically.
    type: path
    required: true
  force:
    description: With V(false), an existing file is left as it is.
    type: bool
    default: true
"""
