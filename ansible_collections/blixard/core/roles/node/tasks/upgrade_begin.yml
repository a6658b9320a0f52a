---
- name: Check that the cluster is new enough for this version
  ansible.builtin.import_tasks: level_check.yml
  vars:
    blixard_may_upgrade_jointly: "{{ blixard_joint_upgrade }}"

# A run that was interrupted after the new level was enabled needs no further stop, but must still be finished.
- name: Choose the kind of upgrade
  ansible.builtin.set_fact:
    blixard_upgrades_jointly: "{{ blixard_old_surveys | length > 0 }}"
    blixard_has_joint_record: "{{ (blixard_old_surveys + blixard_joint_records) | length > 0 }}"

- name: Stop all daemons
  ansible.builtin.include_tasks: joint_stop.yml
  when: blixard_upgrades_jointly
