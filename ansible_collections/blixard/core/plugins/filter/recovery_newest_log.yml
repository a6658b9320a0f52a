---
DOCUMENTATION:
  name: recovery_newest_log
  short_description: Choose the host with the newest Raft log
  version_added: 0.19.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - Fails if a log could not be read, because that log may be the newest.
    - This filter is intended for the role P(blixard.core.recover#role).
  options:
    _input:
      description: For each host, the C(log) that C(blixardd --examine) prints while the daemon is stopped.
      type: dict
      required: true

EXAMPLES: |
  - name: Show the host from which to recover the cluster
    ansible.builtin.debug:
      msg: "{{ logs | blixard.core.recovery_newest_log }}"

RETURN:
  _value:
    description: The name of the host.
    type: str
