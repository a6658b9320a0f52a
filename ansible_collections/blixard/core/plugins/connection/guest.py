# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
name: guest
short_description: Run tasks in a Blixard VM through its guest agent
version_added: "0.9.0"
description:
  - Connects to a VM through the cluster's API and the QEMU guest agent, so the VM needs neither a
    network nor sshd.
  - The guest needs C(/bin/sh) and a running C(qemu-guest-agent) that is allowed to run programs and
    access files. Most modules also need Python. The token needs the operator role.
notes:
  - Tasks run as root, regardless of C(ansible_user). Use C(become) and C(become_user) to run as
    another user. There is no terminal, and no become password is sent, because root does not need a
    password.
  - A command is never sent twice. If the connection breaks while a command runs, the host is
    reported as unreachable.
options:
  vm:
    description:
      - Name of the VM. By default the host's name in the inventory, up to its first dot.
      - C(ansible_host) is not used, because the inventory plugin sets it to an address.
    type: str
    vars:
      # Not inventory_hostname: with delegate_to, that still names the original host.
      - name: inventory_hostname_short
      - name: ansible_blixard_vm
  command_timeout:
    description: Seconds after which a command in the guest is killed; at most V(86400).
    type: int
    default: 3600
    vars:
      - name: ansible_blixard_command_timeout
  pipelining:
    description: >-
      Send a module to Python's standard input instead of copying it first. This saves several API
      calls per task.
    type: bool
    default: true
    env:
      - name: ANSIBLE_PIPELINING
    ini:
      - {section: defaults, key: pipelining}
      - {section: connection, key: pipelining}
    vars:
      - name: ansible_pipelining
  endpoint:
    description: >-
      API endpoints in order of preference, in the same format as for the modules. Any node of the
      cluster can be used.
    type: list
    elements: str
    default:
      - unix:///run/blixard/api.sock
    env:
      - name: BLIXARD_ENDPOINT
    vars:
      - name: ansible_blixard_endpoint
  token:
    description: API token. V(https://) endpoints require it, and it applies on every endpoint.
    type: str
    env:
      - name: BLIXARD_TOKEN
    vars:
      - name: ansible_blixard_token
  ca_file:
    description: PEM file with the cluster's CA certificate.
    type: str
    env:
      - name: BLIXARD_CA_FILE
    vars:
      - name: ansible_blixard_ca_file
  caller:
    description: Caller name to record in the cluster's audit log.
    type: str
    env:
      - name: BLIXARD_CALLER
    vars:
      - name: ansible_blixard_caller
  timeout:
    description: Seconds to wait for the API beyond O(command_timeout). By default Ansible's connection timeout.
    type: float
    default: 10.0
    keyword:
      - name: timeout
    vars:
      - name: ansible_blixard_timeout
  retries:
    description: Number of retries after all endpoints were unavailable.
    type: int
    default: 5
    vars:
      - name: ansible_blixard_retries
author:
  - Blixard contributors (!UNKNOWN)
"""

EXAMPLES = r"""
- name: Configure a VM that has no network
  hosts: vault1
  connection: blixard.core.guest
  tasks:
    - name: Write the message of the day
      ansible.builtin.copy:
        content: "No network here.\n"
        dest: /etc/motd
        mode: "0644"
"""

import os
import posixpath
import secrets
from collections.abc import Iterator
from contextlib import contextmanager

from ansible.errors import AnsibleConnectionFailure, AnsibleError, AnsibleFileNotFound
from ansible.plugins.connection import ConnectionBase
from ansible.utils.display import Display
from ansible_collections.blixard.core.plugins.module_utils import _guest
from ansible_collections.blixard.core.plugins.module_utils._client import Client, client_for
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.plugin_utils._api_options import UNREACHABLE_CODES, api_params

HOME = "/root"
"""Working directory for commands and base of relative paths, as after a login."""
COMMAND_BYTES_MAX = 60_000
"""The API accepts at most 64 KiB of arguments."""
PRIVATE = 0o600

display = Display()


class Connection(ConnectionBase):
    """Runs each command and file transfer as an API call. There is no session in the guest."""

    transport = "blixard.core.guest"
    has_pipelining = True
    has_tty = False
    # Makes Ansible skip sudo for `become_user: root`. The guest may not have sudo.
    default_user = "root"

    _client: Client | None = None

    def _connect(self) -> Connection:
        self._connected = True
        return self

    def exec_command(self, cmd: str, in_data: bytes | None = None, sudoable: bool = True) -> tuple[int, bytes, bytes]:
        super().exec_command(cmd, in_data=in_data, sudoable=sudoable)
        script, stdin = f"cd {HOME} 2>/dev/null; {cmd}", in_data or b""
        with self._api_call(f"EXEC {cmd}") as (client, vm):
            # Input or a script that is too long for one call goes into a file, which is deleted once it is open.
            if len(stdin) > _guest.STDIN_BYTES_MAX:
                path = _scratch_path()
                _guest.put_bytes(client, vm, stdin, path, PRIVATE)
                script, stdin = f"exec <{path}; rm -f {path}; {script}", b""
            command = ["/bin/sh", "-c", script]
            if len(encoded := script.encode(errors="surrogateescape")) > COMMAND_BYTES_MAX:
                path = _scratch_path()
                _guest.put_bytes(client, vm, b'rm -f "$0"\n' + encoded, path, PRIVATE)
                command = ["/bin/sh", path]
            login = {"USER": self.default_user, "LOGNAME": self.default_user}
            done = _guest.run(client, vm, command, stdin, login, self.get_option("command_timeout"))
        if done.truncated:
            raise AnsibleError(
                f"blixard: the output of the command in VM {vm} is too large; redirect it to a file and fetch the file"
            )
        return done.rc, done.stdout, done.stderr

    def put_file(self, in_path: str, out_path: str) -> None:
        super().put_file(in_path, out_path)
        if not os.path.exists(in_path):
            raise AnsibleFileNotFound(f"blixard: there is no file {in_path} on the controller")
        with self._api_call(f"PUT {in_path} TO {out_path}") as (client, vm):
            _guest.put_file(client, vm, in_path, posixpath.join(HOME, out_path), PRIVATE)

    def fetch_file(self, in_path: str, out_path: str) -> None:
        super().fetch_file(in_path, out_path)
        with self._api_call(f"FETCH {in_path} TO {out_path}") as (client, vm):
            _guest.fetch_file(client, vm, posixpath.join(HOME, in_path), out_path)

    def close(self) -> None:
        if self._client is not None:
            self._client.close()
        self._connected = False

    def reset(self) -> None:
        self.close()

    @contextmanager
    def _api_call(self, what: str) -> Iterator[tuple[Client, str]]:
        # The options are read each time: one connection may serve the items of a loop over VMs.
        vm = self.get_option("vm")
        display.vvv(what, host=vm)
        try:
            self._client = client_for(api_params(self.get_options()))
            yield self._client, vm
        except ApiError as error:
            raise _failure(error) from None


def _scratch_path() -> str:
    return f"/tmp/.ansible-blixard-{secrets.token_hex(12)}"


def _failure(error: ApiError) -> AnsibleError:
    """Convert an API error to an unreachable host (`wait_for_connection` and `reboot` retry) or a task failure."""
    if error.field == "timeout_seconds":
        return AnsibleError(f"blixard: {error.message} (ansible_blixard_command_timeout)")
    if error.field in ("name", "agent") or error.code in (*UNREACHABLE_CODES, "unauthenticated", "permission_denied"):
        return AnsibleConnectionFailure(f"blixard: {error.message}")
    return AnsibleError(f"blixard: {error}")
