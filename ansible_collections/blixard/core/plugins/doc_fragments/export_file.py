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
      - Path of the file to write, on the host that calls the API (see O(transport)). The directory
        must exist.
      - The file is verified by its checksum, gets mode 0600, and atomically replaces an existing
        file.
    type: path
    required: true
  force:
    description: If V(false), an existing file is not overwritten.
    type: bool
    default: true
"""
