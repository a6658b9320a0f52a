---
DOCUMENTATION:
  name: rolling_table
  short_description: Say what a rolling run has done
  version_added: 0.8.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - Returns a table with a line for each host.
    - It is made for the role P(blixard.core.rolling_migration#role).
  options:
    _input:
      description: What became of each host, as the role writes it into C(blixard_report).
      type: list
      elements: dict
      required: true

EXAMPLES: |
  - name: Show what was done
    ansible.builtin.debug:
      msg: "{{ outcomes | blixard.core.rolling_table }}"

RETURN:
  _value:
    description: Several lines.
    type: str
