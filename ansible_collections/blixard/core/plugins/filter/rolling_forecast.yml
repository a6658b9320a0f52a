---
DOCUMENTATION:
  name: rolling_forecast
  short_description: Say what a rolling run would move
  version_added: 0.8.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - Returns a text with the reasons for each host and the way of each VM, then moves, bytes and expected
      time for each choice of which VMs return.
    - It is made for the role P(blixard.core.rolling_migration#role).
  positional: _input, order
  options:
    _input:
      description:
        - The hosts as P(blixard.core.rolling_turns#filter) takes them, each also with C(why), C(packages),
          C(plan) and C(homes).
      type: list
      elements: dict
      required: true
    order:
      description: What P(blixard.core.rolling_turns#filter) has returned.
      type: list
      elements: list
      required: true

EXAMPLES: |
  - name: Show what would be done
    ansible.builtin.debug:
      msg: "{{ works | blixard.core.rolling_forecast(order) }}"

RETURN:
  _value:
    description: Several lines.
    type: str
