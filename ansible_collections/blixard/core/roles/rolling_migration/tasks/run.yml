---
# Ansible runs included files in the order in which hosts have asked for them. The first host therefore asks for all
# batches, before any other host does. If every host did so, the work would grow with the square of their number.
- name: Order the turns
  throttle: 1
  block:
    - name: Give the hosts their turns
      ansible.builtin.include_tasks:
        file: turn.yml
        apply:
          throttle: 0
      loop: >-
        {{ blixard_run_plan.batches if inventory_hostname == ansible_play_hosts[0]
           else blixard_run_plan.batches | select('contains', inventory_hostname) | list }}
      loop_control:
        loop_var: blixard_batch
        label: "{{ blixard_batch | join(', ') }}"

- name: Compare the changed hosts with their baselines a last time
  blixard.core.blixard_rolling_step:
    phase: conclude
  environment: "{{ blixard_host_environment }}"
  register: blixard_step

- name: Keep VMs away from a host that has become worse
  ansible.builtin.include_tasks: perform_steps.yml
  vars:
    blixard_batch: ["{{ inventory_hostname }}"]
  when: blixard_step.name is truthy

- name: Report the result
  ansible.builtin.import_tasks: report.yml
