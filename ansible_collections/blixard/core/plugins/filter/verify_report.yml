---
DOCUMENTATION:
  name: verify_report
  short_description: Judge the observations of the checks
  version_added: 0.15.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - This filter is intended for the role P(blixard.core.verify#role).
  options:
    _input:
      description: The observations of each host, by step.
      type: dict
      required: true
    plan:
      description: The result of P(blixard.core.verify_plan#filter).
      type: dict
      required: true
    allow_emulation:
      description: Whether a host without KVM is only a warning.
      type: bool
      required: true
    min_mtu:
      description: The smallest acceptable MTU.
      type: int
      required: true
    min_mbit:
      description: The lowest bandwidth without a warning, in Mbit/s.
      type: int
      required: true
    max_flush_ms:
      description: The highest flush latency without a warning, in milliseconds.
      type: int
      required: true

EXAMPLES: |
  - name: Judge the observations of the checks
    ansible.builtin.debug:
      msg: >-
        {{ observations | blixard.core.verify_report(
             plan=plan, allow_emulation=false, min_mtu=1500, min_mbit=900, max_flush_ms=10) }}

RETURN:
  _value:
    description: The C(report), and the lines of its C(table).
    type: dict
