---
- name: Admit other runs
  ansible.builtin.include_tasks: unlock.yml

- name: Report the failed preflight checks
  ansible.builtin.fail:
    msg: |-
      No host was changed. These preflight checks failed:
      {% for objection in blixard_objections %}
      {{ objection }}
      {% endfor %}
  run_once: true
