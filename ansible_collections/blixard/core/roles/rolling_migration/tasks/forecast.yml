---
- name: Show the plan
  ansible.builtin.debug:
    msg: "{{ blixard_works | blixard.core.rolling_forecast(blixard_turns) }}"
  run_once: true
