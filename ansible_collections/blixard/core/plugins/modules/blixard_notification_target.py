#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_notification_target
short_description: Manage a notification target of a Blixard cluster
version_added: "0.16.0"
description:
  - Sets the mail recipients or the webhook that the cluster notifies of problems, failovers and
    failed backups. Requires the admin role.
  - The task replaces all settings, so an omitted option returns to its default, with a warning.
    Omitted secrets are kept if the settings of the connection stay the same.
  - The task sends no message. To test the target, run C(blixard notification test NAME).
options:
  name:
    description: Name of the target.
    type: str
    required: true
  state:
    description: V(absent) removes the target, its secrets and its pending events.
    type: str
    choices: [present, absent]
    default: present
  type:
    description: How messages reach the target.
    type: str
    choices: [mail, webhook]
    default: mail
  min_severity:
    description: The target gets no events that are less severe. The default is V(info).
    type: str
    choices: [critical, warning, info]
  ca_certificate:
    description: The certificates to trust instead of the system's CAs, as PEM text.
    type: str
  smtp_host:
    description: Host name or IP address of the mail server. Required for mail.
    type: str
  smtp_port:
    description: Port of the mail server. The default, V(0), selects 587 for STARTTLS, 465 for TLS, and otherwise 25.
    type: int
  smtp_security:
    description: Encryption of the connection to the mail server. The default is V(starttls). V(none) allows no login.
    type: str
    choices: [starttls, tls, none]
  username:
    description: Account on the mail server.
    type: str
  password:
    description: Password of the account. The cluster stores it encrypted and never returns it.
    type: str
  sender:
    description: The sender's address. Required for mail.
    type: str
  recipients:
    description: The recipients' addresses. Required for mail.
    type: list
    elements: str
  url:
    description: >-
      URL of the webhook. Required for a new webhook. The cluster stores the URL encrypted, and returns
      only its scheme, host and port.
    type: str
  headers:
    description:
      - Additional HTTP headers, which are stored encrypted. Each task that gives O(url) replaces them.
      - Ansible hides these values wherever they occur in its output. Use O(public_headers) for values
        that are not secret.
    type: dict
  public_headers:
    description: Like O(headers), but Ansible does not hide the values. The webhook gets the headers of both options.
    type: dict
    version_added: "0.17.0"
  format:
    description: The service behind O(url). The default is V(json), Blixard's own format.
    type: str
    choices: [json, slack, discord, teams, ntfy, gotify, pagerduty]
    version_added: "0.17.0"
  routing_key:
    description: The integration key for O(format=pagerduty), which is stored encrypted. Required with O(url).
    type: str
    version_added: "0.17.0"
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_cluster_info
"""

EXAMPLES = r"""
- name: Send all notifications to the operators
  blixard.core.blixard_notification_target:
    name: ops
    smtp_host: mail.example.com
    username: blixard
    password: "{{ vault_smtp_password }}"
    sender: blixard@example.com
    recipients: [ops@example.com]

- name: Post critical events to a webhook
  blixard.core.blixard_notification_target:
    name: pager
    type: webhook
    url: https://pager.example.com/events
    headers:
      Authorization: "Bearer {{ vault_pager_token }}"
    public_headers:
      X-Priority: 1
    min_severity: critical

- name: Remove a target
  blixard.core.blixard_notification_target:
    name: ops
    state: absent
"""

RETURN = r"""
target:
  description: The target after the task. Null if the target does not exist.
  type: dict
  returned: success
  contains:
    spec:
      description: The options of the task that describe the target, without the secrets.
      type: dict
    destination:
      description: The mail server, or the scheme, host and port of the webhook's URL.
      type: str
    header_names:
      description: The names of the webhook's additional headers.
      type: list
      elements: str
    pending_events:
      description: The number of events that wait for delivery.
      type: int
    failures:
      description: The number of consecutive deliveries that have failed.
      type: int
    error:
      description: Why the newest delivery failed. Empty after a success.
      type: str
    delivered_at_ms:
      description: Time of the newest delivery, as Unix time in milliseconds.
      type: int
    revision:
      description: A number that changes with the settings and the secrets.
      type: int
      version_added: 0.20.0
msg:
  description: A short summary.
  type: str
  returned: always
  sample: notification target ops created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import NOTIFICATION_TARGET
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._notification_target import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **NOTIFICATION_TARGET)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
