---
# The playbook rolling_upgrade runs this file before it restarts the daemons.
- name: Contact the hosts
  ansible.builtin.import_tasks: contact_hosts.yml

- name: Check that the daemons may restart in turn
  blixard.core.blixard_rolling_step:
    phase: check
  environment: "{{ blixard_host_environment }}"
  run_once: true
  register: blixard_run_plan

- name: Refuse to start
  ansible.builtin.include_tasks: refuse.yml
  when: blixard_run_plan.obstacles | length > 0
