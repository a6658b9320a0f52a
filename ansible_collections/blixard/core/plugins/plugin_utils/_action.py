# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Calls the API from Ansible's worker process, which is faster than running a module on the target."""

from __future__ import annotations

import os

from ansible import constants as C
from ansible.errors import AnsibleError
from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible.module_utils.errors import UnsupportedError
from ansible.plugins.action import ActionBase
from ansible_collections.blixard.core.plugins.module_utils._argspec import CONNECTION_ENV
from ansible_collections.blixard.core.plugins.module_utils._client import client_for
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._http import parse_endpoints
from ansible_collections.blixard.core.plugins.module_utils._redaction import without_secrets
from ansible_collections.blixard.core.plugins.plugin_utils._aliases import without_aliases
from ansible_collections.blixard.core.plugins.plugin_utils._deletions import check_entry_removals, may_delete_data
from ansible_collections.blixard.core.plugins.plugin_utils._empty_options import without_empty
from ansible_collections.blixard.core.plugins.plugin_utils._list_options import with_lists
from ansible_collections.blixard.core.plugins.plugin_utils._missing_values import check_connection, check_missing_values
from ansible_collections.blixard.core.plugins.plugin_utils._secrets import secrets_of
from ansible_collections.blixard.core.plugins.plugin_utils._normalization import normalize_options
from ansible_collections.blixard.core.plugins.plugin_utils._string_coercion import coerce_strings


class ApiAction(ActionBase):
    """Base class of the action plugins. A subclass defines SPEC and `perform`.

    Results match the results of the module with the same name, with the same secrets removed.
    """

    _supports_check_mode = True
    _supports_async = True

    SPEC = {}
    SEARCHED_PATHS = ()
    """Options that name controller files, which are looked up in Ansible's search path."""

    def perform(self, client, params):
        """Run the task and return its result.

        :raises ApiError: if an API call fails.
        """
        raise AssertionError("a subclass defines perform")

    def prepare_args(self, args):
        """Return the task's arguments in the form that may leave the controller.

        :raises ApiError: in subclasses.
        """
        return args

    def run_on_target(self, args, params, task_vars):
        """Run the module on the target with `args` and return its result.

        :raises ApiError: in subclasses.
        """
        return self._execute_module(module_args=args, task_vars=task_vars, wrap_async=self._wraps_async())

    def find_file(self, option, path):
        """Return the absolute path of a file on the controller.

        :raises ApiError: if the file is not found.
        """
        try:
            return self._find_needle("files", path)
        except AnsibleError as error:
            if os.path.isfile(path):
                return os.path.abspath(path)
            raise ApiError("invalid_argument", str(error), field=option) from error

    def send_file(self, path):
        """Copy a controller file to the task's directory on the target, and return the remote path."""
        shell = self._connection._shell
        directory = shell.tmpdir or self._make_tmp_path()
        remote_path = shell.join_path(directory, "source")
        self._transfer_file(path, remote_path)
        self._fixup_perms2((directory, remote_path))
        return remote_path

    def run(self, tmp=None, task_vars=None):
        result = super().run(tmp, task_vars)
        spec = self.SPEC["argument_spec"]
        try:
            args = without_aliases(spec, with_lists(spec, self._task.args))
        except ApiError as error:
            return dict(result, **error.result())
        except ValueError as error:
            return dict(result, failed=True, msg=str(error))
        warnings = []
        try:
            check_entry_removals(args)
            warnings += check_missing_values(self.SPEC, args)
            args, more = coerce_strings(spec, without_empty(spec, args))
            warnings += more
            args, more = normalize_options(spec, self.prepare_args(args))
        except ApiError as error:
            return _add_warnings(dict(result, **error.result()), warnings)
        warnings += more
        validator = ArgumentSpecValidator(**self.SPEC)
        checked = validator.validate(self._with_environment(args))
        params = checked.validated_parameters
        secrets = secrets_of(spec, params)
        if checked.error_messages:
            message = "; ".join(self._format_validation_error(error) for error in checked.errors.errors)
            return without_secrets({"failed": True, "msg": message}, secrets)
        refusal = self._transport_error(params)
        if refusal:
            return {"failed": True, "msg": refusal}
        try:
            warnings += self._check_connection(params)
            if not self._runs_on_controller(params):
                result.update(self._run_module(args, params, task_vars))
                return _add_warnings(result, warnings)
            self._find_files(params)
            result.update(self.perform(client_for(params), params))
        except ApiError as error:
            result.update(error.result())
        _add_warnings(result, warnings)
        if _shows_invocation(task_vars):
            result["invocation"] = {"module_args": params}
        return without_secrets(result, secrets)

    def _format_validation_error(self, error):
        """Format a validation error as Ansible's own modules do."""
        if isinstance(error, UnsupportedError):
            return "Unsupported parameters for ({0}) module: {1}".format(self._task.action, error.msg)
        return error.msg

    def _with_environment(self, args):
        """Return the task's arguments, with connection options filled in from the task's `environment`.

        A module would find these variables in its own environment, but this process has the controller's environment.
        """
        args = dict(args)
        environment = self._task_environment()
        for option, variable in CONNECTION_ENV.items():
            if args.get(option) is None and environment.get(variable):
                args[option] = environment[variable]
        return args

    def _task_environment(self):
        environment = {}
        self._compute_environment_string(environment)
        return environment

    def _check_connection(self, params):
        """Return warnings about connection options without a value.

        :raises ApiError: if the task would lose its token, or delete data through an environment variable.
        """
        environment = self._task_environment()

        def falls_back(option):
            variable = CONNECTION_ENV[option]
            if environment.get(variable):
                return True
            if self._runs_on_controller(params):
                return bool(params[option] and os.environ.get(variable))
            # The module reads the environment of the target, which the task's environment overrides.
            return variable not in environment and not self._low_level_execute_command(f'test -n "${variable}"')["rc"]

        return check_connection(self._task.args, environment, falls_back, may_delete_data(self.SPEC, params))

    def _transport_error(self, params):
        if params["transport"] == "controller" and self._task.async_val:
            return "transport=controller cannot be used with async; use transport=target"
        return ""

    def _runs_on_controller(self, params):
        if params["transport"] != "auto":
            return params["transport"] == "controller"
        if self._task.async_val or self._becomes_other_user():
            return False
        if self._connection.transport == "local":
            return True
        # An invalid endpoint raises here, because it would be just as invalid on the target.
        return all(endpoint.scheme != "unix" for endpoint in parse_endpoints(params["endpoint"]))

    def _becomes_other_user(self):
        """Return whether become requests privileges that this process does not have."""
        become = self._connection.become
        if become is None:
            return False
        user = self.get_become_option("become_user") or "root"
        return not (os.geteuid() == 0 and user == "root")

    def _wraps_async(self):
        return self._task.async_val and not self._connection.has_native_async

    def _run_module(self, args, params, task_vars):
        try:
            return self.run_on_target(args, params, task_vars)
        finally:
            if not self._wraps_async():
                self._remove_tmp_path(self._connection._shell.tmpdir)

    def _find_files(self, params):
        for option in self.SEARCHED_PATHS:
            if params[option] and not os.path.isabs(params[option]):
                params[option] = self.find_file(option, params[option])


def _add_warnings(result, warnings):
    """Prepend `warnings` to the result's warnings and return the result."""
    warnings = warnings + list(result.pop("warnings", ()))
    if warnings:
        result["warnings"] = warnings
    return result


def _shows_invocation(task_vars):
    """Return whether a module would return its arguments. Without the INJECT_INVOCATION setting, modules always do."""
    if "INJECT_INVOCATION" not in C.config.get_configuration_definitions():
        return True
    return C.config.get_config_value("INJECT_INVOCATION", variables=task_vars)
