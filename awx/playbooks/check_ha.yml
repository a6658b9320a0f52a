---
# The variables come from the survey in ../vars/surveys.yml.
# Text answers are read with the lookup blixard.core.answer, because ansible-core 2.19 turns "007" into 7.
- name: Check high availability
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Simulate the loss of a host
      blixard.core.blixard_ha_info:
        without: "{{ lookup('blixard.core.answer', 'ha_without') | string or omit }}"
        caller: "{{ blixard_job }}"
      register: result

    - name: Save the plan as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_ha:
            survives: "{{ result.survives }}"
            losses: "{{ result.losses }}"
        aggregate: false

    - name: Fail if a VM would stay down
      ansible.builtin.assert:
        that: result.survives
        fail_msg: "{{ result.msg.splitlines() }}"
        success_msg: "{{ result.msg.splitlines() }}"
