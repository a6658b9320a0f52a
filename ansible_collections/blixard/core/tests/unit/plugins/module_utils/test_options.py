# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Tests that errors name the module's options instead of the API's fields."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._options import option_of
from ansible_collections.blixard.core.plugins.module_utils._vm import SPEC_FIELDS


def test_each_vm_field_is_translated_to_its_option() -> None:
    assert [option_of(f"spec.{field}") for field in SPEC_FIELDS.values()] == list(SPEC_FIELDS)
