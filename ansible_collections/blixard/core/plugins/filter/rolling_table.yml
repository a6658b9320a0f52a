---
DOCUMENTATION:
  name: rolling_table
  short_description: Summarize the results of a rolling run
  version_added: 0.8.0
  author: Blixard contributors (!UNKNOWN)
  description:
    - Returns a table with one row per host.
    - This filter is intended for the role P(blixard.core.rolling_migration#role).
  options:
    _input:
      description: The result of each host, as the role writes it to C(blixard_report).
      type: list
      elements: dict
      required: true

EXAMPLES: |
  - name: Show what was done
    ansible.builtin.debug:
      msg: "{{ outcomes | blixard.core.rolling_table }}"

RETURN:
  _value:
    description: A multi-line text.
    type: str
