# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations


class ModuleDocFragment:
    """Attributes that all modules have in common."""

    DOCUMENTATION = r"""
options: {}
notes:
  - An option whose value is an empty string is treated as not set. The exceptions are required
    options, C(name), C(version) and C(tenants), and the options for which an empty string is a
    meaningful value, namely C(cdrom), C(content), C(description), C(network_config), C(reason),
    C(user_data), and the options whose description says so.
  - If omitting an option would grant access, as with the C(address) of a firewall rule or the
    C(tenants) of a token, the value V(null) fails the task. If omitting an option would select or
    permit more in another way, V(null) causes a warning. Use C(omit) to leave an option out.
  - An option in seconds also accepts a duration, such as V(90s) or V(1h 30m). A size is a number of
    MiB or has a unit, such as V(2G), V(2Gi) or V(2 GiB).
attributes:
  check_mode:
    description: Can run in C(check_mode) and return changed status prediction without modifying target.
  diff_mode:
    description: Will return details on what has changed (or possibly needs changing in C(check_mode)), when in diff mode.
  action:
    description: Has an action plugin of the same name, which can call the API from the controller.
    support: full
  async:
    description: Supports being used with the C(async) keyword.
    support: full
  platform:
    description: Supported target operating systems.
    support: full
    platforms: posix
"""
