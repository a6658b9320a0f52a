---
DOCUMENTATION:
  name: rolling_forecast
  short_description: Describe the migrations that a rolling run would perform
  version_added: 0.8.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - Returns a text that lists why each host needs maintenance and how each VM would migrate. The
      text ends with the number of migrations, the bytes and the estimated time for each choice of
      VMs to migrate back.
    - This filter is intended for the role P(blixard.core.rolling_migration#role).
  positional: _input, order
  options:
    _input:
      description:
        - The hosts in the input format of P(blixard.core.rolling_turns#filter), each with the
          additional keys C(why), C(packages), C(plan) and C(homes).
      type: list
      elements: dict
      required: true
    order:
      description: The result of P(blixard.core.rolling_turns#filter).
      type: list
      elements: list
      required: true

EXAMPLES: |
  - name: Show what would be done
    ansible.builtin.debug:
      msg: "{{ works | blixard.core.rolling_forecast(order) }}"

RETURN:
  _value:
    description: A multi-line text.
    type: str
