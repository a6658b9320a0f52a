---
- name: Record the failure
  ansible.builtin.set_fact:
    blixard_failure: >-
      {{ 'stopped because of ' ~ blixard_faults_of_others | join(', ') if blixard_faults_of_others is defined
         else ansible_failed_task.name }}: {{ blixard_failure_details | select | join(': ') }}
  vars:
    blixard_failure_details: >-
      {{ [ansible_failed_result.msg | default(''), ansible_failed_result.stderr | default(''),
          ansible_failed_result.stdout | default('') | regex_search('(?m)^(.*\n){0,12}dpkg: error.*\n?.*')] }}

- name: Cordon a host that has failed its checks or its upgrade without having been drained
  ansible.builtin.include_tasks: cordon.yml
  when:
    - blixard_unproven | default(false) or 'not fully installed' in blixard_upgraded.stderr | default('')
    - blixard_has_guests and not (blixard_serviced or blixard_is_out)

- name: Activate the node again, because its maintenance has not started
  blixard.core.blixard_node:
    name: "{{ blixard_member }}"
    state: active
    return_vms: "{{ blixard_return }}"
    wait_timeout: "{{ blixard_return_timeout | int or omit }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_reverted
  failed_when: false
  when:
    - blixard_has_guests and not (blixard_taken_out or blixard_left or blixard_serviced)
    - not blixard_lost_lock
