---
DOCUMENTATION:
  name: verify_canary_verdict
  short_description: Judge the checks of one updated host
  version_added: 0.18.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - This filter is intended for the role P(blixard.core.verify#role).
  options:
    _input:
      description: The observations, by step.
      type: dict
      required: true
    plan:
      description: The result of P(blixard.core.verify_canary_plan#filter).
      type: dict
      required: true

EXAMPLES: |
  - name: Judge the checks of one updated host
    ansible.builtin.debug:
      msg: "{{ observations | blixard.core.verify_canary_verdict(plan=plan) }}"

RETURN:
  _value:
    description: >-
      The lines of all C(results), those of the C(failures),
      and the C(suspects), which are other nodes that may be the cause.
    type: dict
