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
      - Where the API listens, as V(unix:///path), V(https://host:port) or V(ssh://user@host), in
        order of preference.
      - V(ssh://user@host) reaches the Unix socket of a host where no port of the API is open, by
        the command C(ssh) and its configuration, with a key that needs no typing. The host has to
        be in C(known_hosts), and the user there in group C(blixard).
      - The next one is asked when one cannot be reached or says that it is unavailable. Every
        attempt carries the same request id, so a change is made once however often it is asked for.
      - If not set, the environment variable E(BLIXARD_ENDPOINT) is used. It separates several
        endpoints by commas, and may be the one that other clients of the cluster use. Those that
        only they understand, as V(grpc://host:port), are passed over.
    type: list
    elements: str
    default:
      - unix:///run/blixard/api.sock
  token:
    description:
      - API token for V(https://) endpoints. A Unix socket admits whoever may open it.
      - If not set, the environment variable E(BLIXARD_TOKEN) is used.
    type: str
  ca_file:
    description:
      - PEM file with the authority of the cluster's certificates. Without it the authorities
        known to the system are used.
      - Certificates are always verified. There is no option C(validate_certs), because an unverified server would
        receive the token. Copy C(/var/lib/blixard/ca.pem) from a node, or use an V(ssh://) endpoint.
      - If not set, the environment variable E(BLIXARD_CA_FILE) is used.
    type: path
  caller:
    description:
      - What the caller calls itself in the cluster's audit log, for example V(AWX job 42).
        Printable ASCII, at most 128 characters.
      - If not set, the environment variable E(BLIXARD_CALLER) is used.
    type: str
  timeout:
    description:
      - Seconds for one call of the API, repeated attempts included. Waiting for the guest and
        sending an image have limits of their own.
    type: float
    default: 30.0
  retries:
    description:
      - How often to try again after all endpoints were unavailable, with growing pauses.
    type: int
    default: 5
  transport:
    description:
      - Where the call is made. Files, environment variables and O(endpoint) are those of that place.
      - V(controller) calls from the Ansible process itself, which takes milliseconds.
      - V(target) runs a module on the target host, which then reaches its own Unix socket.
      - V(auto) is V(controller) when the task's connection is local or when all of O(endpoint)
        are V(https://) or V(ssh://), and V(target) otherwise, and always for tasks with C(async) or with
        C(become).
    type: str
    choices: [auto, controller, target]
    default: auto
"""
