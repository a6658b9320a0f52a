# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

from ansible_collections.blixard.core.plugins.plugin_utils import _recovery


class FilterModule:
    """Filters for the recover role. Each is documented in a YAML file in this directory."""

    def filters(self):
        return {
            "recovery_plan": _recovery.plan_recovery,
            "recovery_with_vms": _recovery.with_vms,
            "recovery_newest_log": _recovery.newest_log,
        }
