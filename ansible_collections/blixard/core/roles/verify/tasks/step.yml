---
# A check's task file registers what it observes, and the filter verify_report judges the observations.
- name: Run a check, and continue after a failure
  block:
    - name: Check {{ blixard_verify_step.id }}
      ansible.builtin.include_tasks: checks/{{ blixard_verify_step.check }}.yml
      when:
        - inventory_hostname in blixard_verify_step.hosts
        - blixard_verify_step.needs is subset(blixard_verify_succeeded)
      vars:
        blixard_verify_succeeded: >-
          {{ blixard_verify_seen | dict2items | rejectattr('value.error', 'defined') | map(attribute='key') }}
  rescue:
    - name: Record the failure
      ansible.builtin.import_tasks: record.yml
      vars:
        blixard_verify_observation:
          error: "{{ ansible_failed_result.stderr | default('') or ansible_failed_result.msg | default('failed') }}"
          cause: "{{ ansible_failed_result.error | default({}) }}"

- name: Delete the guest of this check
  ansible.builtin.include_tasks: delete_guest.yml
  when:
    - blixard_verify_step.suffix | length > 0 and blixard_verify_step.id in blixard_verify_seen
    - not blixard_verify_step.keeps_guest | default(false)
