# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

from ansible_collections.blixard.core.plugins.plugin_utils import _rolling


class FilterModule:
    """Filters for the rolling_migration role. Each is documented in a YAML file in this directory."""

    def filters(self):
        return {
            "rolling_turns": _rolling.batches,
            "rolling_faults": _rolling.faults,
            "rolling_forecast": _rolling.forecast,
            "rolling_table": _rolling.table,
        }
