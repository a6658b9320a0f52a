---
# Ansible's default output shows a list line by line, but escapes the line breaks in a string.
- name: Report the plan for all hosts
  run_once: true
  vars:
    blixard_plan_lines: "{{ (blixard_works | blixard.core.rolling_forecast(blixard_turns)).splitlines() }}"
  block:
    - name: Save the plan as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_rolling_plan: "{{ blixard_plan_lines }}"
        aggregate: false

    - name: Show the plan
      ansible.builtin.debug:
        msg: "{{ blixard_plan_lines }}"
