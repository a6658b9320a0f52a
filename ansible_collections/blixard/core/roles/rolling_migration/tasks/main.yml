---
# The module blixard_rolling_step makes all decisions: see plugins/module_utils/_rolling_steps.py.
- name: Contact the hosts
  ansible.builtin.import_tasks: contact_hosts.yml

- name: Replace the report of an earlier run
  ansible.builtin.import_tasks: write_report.yml
  vars:
    blixard_report_outcomes: "{{ blixard_rolling_survey.outcomes }}"
  when: blixard_rolling_survey.writes_report

# The lock precedes the inspection, in which another run's host would look like an interrupted one.
# A named owner's lock keeps its reason and its time to live.
- name: Acquire the maintenance lock
  blixard.core.blixard_maintenance_lock:
    owner: "{{ blixard_lock_owner or omit }}"
    reason: "{{ omit if blixard_lock_owner else 'rolling migration' }}"
    ttl: "{{ omit if blixard_lock_owner else blixard_lock_ttl }}"
    lock_timeout: "{{ blixard_lock_timeout }}"
    wait_timeout: "{{ blixard_health_timeout }}"
  environment: "{{ blixard_host_environment }}"
  delegate_to: "{{ blixard_rolling_survey.responsive_host or inventory_hostname }}"
  run_once: true
  register: blixard_run_lock
  changed_when: false
  when: blixard_rolling_survey.responsive_host is truthy and not ansible_check_mode

- name: Contact the hosts again after waiting for another run
  ansible.builtin.include_tasks: contact_hosts.yml
  when: blixard_run_lock.waited | default(false)

- name: Detect with the custom tasks whether the host needs a reboot
  ansible.builtin.include_tasks: steps/detect_with_hook.yml
  when:
    - blixard_reboot_check_tasks is truthy and blixard_reboot_check_tasks | realpath is file
    - inventory_hostname in blixard_rolling_survey.responsive_hosts

- name: Inspect the host
  blixard.core.blixard_rolling_step:
    phase: inspect
  environment: "{{ blixard_host_environment }}"

- name: Plan the run
  blixard.core.blixard_rolling_step:
    phase: plan
    lock: "{{ blixard_run_lock }}"
  environment: "{{ blixard_host_environment }}"
  run_once: true
  register: blixard_run_plan

- name: Report why the run cannot start
  ansible.builtin.include_tasks: report_obstacles.yml
  when: blixard_run_plan.obstacles | length > 0 and not ansible_check_mode

- name: Refuse to start
  ansible.builtin.include_tasks: refuse.yml
  when: blixard_run_plan.obstacles | length > 0

- name: Upgrade the hosts, or show the plan
  ansible.builtin.include_tasks: "{{ 'show_plan.yml' if ansible_check_mode else 'run.yml' }}"
