# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

from ansible_collections.blixard.core.plugins.plugin_utils import _verify_canary, _verify_plan, _verify_report


class FilterModule:
    """Filters for the role verify. Each is documented in a YAML file in this directory."""

    def filters(self):
        return {
            "verify_plan": _verify_plan.plan,
            "verify_fencing_obstacles": _verify_plan.fencing_obstacles,
            "verify_canary_plan": _verify_canary.plan,
            "verify_canary_verdict": _verify_canary.verdict,
            "verify_report": _verify_report.report,
        }
