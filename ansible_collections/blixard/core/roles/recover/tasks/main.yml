---
- name: Refuse a cluster whose log is in etcd
  ansible.builtin.fail:
    msg: This playbook needs the embedded consensus engine. See docs/operations/recovery.md.
  when: blixard_consensus | default('raft') == 'etcd'

- name: Examine the host
  ansible.builtin.import_tasks: examine.yml

- name: Choose the recovery
  ansible.builtin.set_fact:
    blixard_recovery: >-
      {{ blixard_recovery_findings | blixard.core.recovery_plan(
           blixard_recover_lost_nodes | blixard.core.as_list,
           blixard_recover_replaced_drives | blixard.core.as_list,
           blixard_recovery_has_state_backup | bool,
           blixard_recovery_directory_pools | map(attribute='name') | list) }}
  run_once: true

- name: Find out what each VM loses
  ansible.builtin.import_tasks: forecast.yml

- name: Show the plan
  ansible.builtin.debug:
    msg:
      1. survived: "{{ blixard_recovery.survived }}"
      2. steps: "{{ blixard_recovery.steps or 'There is nothing to recover.' }}"
      3. losses: "{{ blixard_recovery.losses or 'None are known.' }}"
      4. left alone: "{{ blixard_recovery.left_alone }}"
      5. plan ID: "{{ blixard_recovery.id }}"
  changed_when: ansible_check_mode and blixard_recovery.steps | length > 0
  run_once: true

- name: Save the plan as an artifact
  ansible.builtin.set_stats:
    data:
      blixard_recovery_plan: "{{ blixard_recovery }}"
    aggregate: false
  run_once: true

- name: Fail if the plan cannot be carried out safely
  ansible.builtin.fail:
    msg: "Nothing was changed. {{ blixard_recovery.obstacles | join(' ') }}"
  run_once: true
  when: blixard_recovery.obstacles | length > 0

- name: Get the confirmation
  when: not ansible_check_mode and blixard_recovery.steps | length > 0
  block:
    # Without a terminal, as in AWX, the answer is empty.
    - name: Ask whether to continue
      ansible.builtin.pause:
        prompt: Type yes to carry out this plan
      register: blixard_recovery_answer
      run_once: true
      when: not blixard_recover_confirm

    - name: Stop without a confirmation of this plan
      ansible.builtin.fail:
        msg: >-
          Nothing was changed{{ ', because the plan is not the confirmed one' if blixard_recover_confirm else '' }}.
          To carry out the plan above, run again with blixard_recover_confirm={{ blixard_recovery.id }}
      run_once: true
      when:
        - blixard_recover_confirm | trim != blixard_recovery.id
        - blixard_recovery_answer.user_input | default('') | trim != 'yes'

    - name: Select the hosts for the following plays
      ansible.builtin.group_by:
        key: blixard_recovery_hosts
      changed_when: false
      when: blixard_recovery_found.is_reachable

    - name: Select the hosts to set up
      ansible.builtin.group_by:
        key: blixard_recovery_install
      changed_when: false
      when: inventory_hostname in blixard_recovery.install
