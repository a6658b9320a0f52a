---
- name: Plan the checks
  ansible.builtin.import_tasks: plan.yml

# Every host iterates over all steps, so that all hosts follow the same order.
- name: Run the checks
  ansible.builtin.include_tasks: step.yml
  loop: "{{ [] if ansible_check_mode else blixard_verify_plan.steps }}"
  loop_control:
    loop_var: blixard_verify_step
    label: "{{ blixard_verify_step.id }}"

- name: Report the results
  ansible.builtin.import_tasks: report.yml
  when: not ansible_check_mode
