# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Code shared by all modules when they run on a target."""

from __future__ import annotations

from typing import Any, Callable

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._client import client_for
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._redaction import url_secrets, without_secrets


class UrlModule(AnsibleModule):
    """A module that redacts secrets in URLs, because Ansible writes the options to the target's system log."""

    def log(self, msg: str, log_args: dict | None = None) -> None:
        super().log(*without_secrets([msg, log_args], url_secrets(self.params)))


def run_and_exit(module: AnsibleModule, perform: Callable[..., dict], *more: Any) -> None:
    """End the module with the result or the error of ``perform(client, params, *more)``."""
    try:
        result = perform(client_for(module.params), module.params, *more)
    except ApiError as error:
        result = error.result()
    secrets = url_secrets(module.params)
    if secrets:
        result = without_secrets(result, secrets)
        module.params = without_secrets(module.params, secrets)  # Ansible returns the params as the invocation
    for warning in result.pop("warnings", ()):
        module.warn(warning)
    if result.get("failed"):
        module.fail_json(**result)
    module.exit_json(**result)
