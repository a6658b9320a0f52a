---
# conclude.yml reports each fault as the failure of its own host.
- name: Record the faults of other hosts
  ansible.builtin.set_fact:
    blixard_faults_of_others: "{{ blixard_faults }}"

- name: Stop the run
  ansible.builtin.fail:
    msg: "{{ blixard_faults.values() | unique | join('. ') }}"
