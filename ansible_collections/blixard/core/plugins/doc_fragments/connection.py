# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations


class ModuleDocFragment:
    """Options shared by all plugins that call the API."""

    DOCUMENTATION = r"""
options:
  endpoint:
    description:
      - API endpoints in order of preference, each in the form V(unix:///path), V(https://host:port)
        or V(ssh://user@host).
      - V(ssh://user@host) connects to the host's Unix socket and needs no open API port. It uses
        the C(ssh) command and its configuration, and requires a key that works without a prompt.
        The host must be in C(known_hosts), and the remote user must be in the C(blixard) group.
      - If an endpoint is unreachable or reports that it is unavailable, the next endpoint is tried.
        All attempts use the same request ID, so retries are idempotent.
      - If not set, the environment variable E(BLIXARD_ENDPOINT) is used, with endpoints separated
        by commas. The variable can be shared with other clients of the cluster. Endpoints that the
        collection does not support, such as V(grpc://host:port), are skipped.
      - In a task, an empty value causes a warning. A task that deletes data fails instead of
        replacing an empty value with the environment variable.
    type: list
    elements: str
    default:
      - unix:///run/blixard/api.sock
  token:
    description:
      - API token, which V(https://) endpoints require. On a Unix socket and over SSH, a task has
        the token's rights if there is a token, and otherwise those of an admin.
      - If not set, the environment variable E(BLIXARD_TOKEN) is used.
      - V(null) fails the task. So does an empty string, unless E(BLIXARD_TOKEN) is set and the task
        deletes no data. Use C(omit) to give no token.
    type: str
  ca_file:
    description:
      - PEM file with the cluster's CA certificate. The default is the system's trust store.
      - Certificates are always verified. There is no C(validate_certs) option, because an
        unverified server would receive the token. Copy C(/var/lib/blixard/ca.pem) from a node, or
        use an V(ssh://) endpoint.
      - If not set, the environment variable E(BLIXARD_CA_FILE) is used.
    type: path
  caller:
    description:
      - Caller name to record in the cluster's audit log, for example V(AWX job 42). Printable
        ASCII, at most 128 characters.
      - If not set, the environment variable E(BLIXARD_CALLER) is used.
    type: str
  timeout:
    description:
      - Timeout in seconds for one API call, including retries. Waiting for the guest and uploading
        an image have separate timeouts.
    type: float
    default: 30.0
  retries:
    description:
      - Number of retries after all endpoints were unavailable. The delay between retries increases.
    type: int
    default: 5
  transport:
    description:
      - The host that calls the API. File paths, environment variables and O(endpoint) are resolved
        on that host.
      - V(controller) calls the API from the Ansible process, which takes milliseconds.
      - V(target) runs a module on the target host, which can use its local Unix socket.
      - V(auto) selects V(controller) if the task's connection is local, or if every O(endpoint) is
        V(https://) or V(ssh://). It selects V(target) otherwise, and always for tasks with C(async)
        or C(become).
    type: str
    choices: [auto, controller, target]
    default: auto
"""
