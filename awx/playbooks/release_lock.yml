---
# The variables come from the survey in ../vars/surveys.yml.
# Text answers are read with the lookup blixard.core.answer, because ansible-core 2.19 turns "007" into 7.
- name: Release the maintenance lock
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Require an owner
      ansible.builtin.fail:
        msg: Name the lock's owner, or run this job in a workflow after the job that acquires the lock.
      when: not (lookup('blixard.core.answer', 'lock_owner') | string or blixard_lock_owner | default(''))

    - name: Release the lock
      blixard.core.blixard_maintenance_lock:
        state: released
        owner: "{{ lookup('blixard.core.answer', 'lock_owner') | string or blixard_lock_owner }}"
        caller: "{{ blixard_job }}"
      register: result
      failed_when: result is failed or result.lock is not none
