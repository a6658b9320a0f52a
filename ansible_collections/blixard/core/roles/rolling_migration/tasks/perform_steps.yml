---
# Performs blixard_step, and includes itself until the host has no further step. Each file in steps/ may leave its
# result in blixard_step_result.
- name: Perform the step, and record a failure
  block:
    # A host that is ahead of its batch waits, so that the hosts of a batch reboot at the same time.
    - name: Perform the step
      ansible.builtin.include_tasks: steps/{{ blixard_step.name }}.yml
      register: blixard_step_inclusion
      when: >-
        blixard_step.rank
        == blixard_batch | select('in', ansible_play_hosts) | map('extract', hostvars, ['blixard_step', 'rank']) | min
  rescue:
    - name: Record the failure
      blixard.core.blixard_rolling_step:
        phase: fail
        result:
          task: "{{ ansible_failed_task.name }}"
          msg: "{{ ansible_failed_result.msg | default('') }}"
          stderr: "{{ ansible_failed_result.stderr | default('') }}"
          rebooted: "{{ ansible_failed_result.rebooted | default(false) }}"
      environment: "{{ blixard_host_environment }}"

- name: Check the host, and choose its next step
  blixard.core.blixard_rolling_step:
    phase: next
    performed: "{{ blixard_step_inclusion is not skipped }}"
    result: "{{ blixard_step_result | default({}) }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_step

- name: Perform the remaining steps
  ansible.builtin.include_tasks: perform_steps.yml
  when: blixard_step.name is truthy
