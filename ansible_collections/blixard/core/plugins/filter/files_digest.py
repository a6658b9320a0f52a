# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
name: files_digest
short_description: Hash files and directories on the controller
version_added: "0.18.0"
description:
  - Hashes the names and contents of files. This filter is internal to the role C(blixard.core.node).
author:
  - Blixard contributors (!UNKNOWN)
options:
  _input:
    description: Files and directories. A missing path counts as an empty directory.
    type: list
    elements: path
    required: true
"""

EXAMPLES = r"""
- name: Identify this version of the role
  ansible.builtin.debug:
    msg: "{{ [role_path] | blixard.core.files_digest }}"
"""

RETURN = r"""
_value:
  description: A SHA-256 digest, which does not depend on where the paths are.
  type: str
"""

import hashlib
from pathlib import Path


def files_digest(paths: list[str]) -> str:
    digest = hashlib.sha256()
    for root in (Path(str(path)).expanduser() for path in paths):
        for file in (root, *sorted(root.rglob("*"))):
            if file.is_file() and "__pycache__" not in file.parts:
                digest.update(bytes(file.relative_to(root.parent)) + b"\0" + hashlib.sha256(file.read_bytes()).digest())
    return digest.hexdigest()


class FilterModule:
    def filters(self) -> dict:
        return {"files_digest": files_digest}
