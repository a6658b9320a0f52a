---
- name: Admit other runs
  ansible.builtin.include_tasks: release_lock.yml
  vars:
    blixard_releasing_host: "{{ blixard_rolling_survey.responsive_host }}"
  when: blixard_run_lock.lock | default(none) is truthy

- name: Report the failed preflight checks
  ansible.builtin.fail:
    msg: "{{ (['No host was changed. These preflight checks failed:'] + blixard_run_plan.obstacles) | join('\n') }}"
  run_once: true
