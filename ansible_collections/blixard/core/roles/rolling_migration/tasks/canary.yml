---
- name: Test the host, and find out which host a failure is due to
  block:
    - name: Test the host with a canary
      ansible.builtin.include_role:
        name: blixard.core.verify
        tasks_from: canary.yml
        apply:
          environment: "{{ blixard_host_environment }}"
      vars:
        blixard_verify_accepted: "{{ blixard_accepted }}"
  rescue:
    - name: Record the failure of the canary
      ansible.builtin.set_fact:
        blixard_canary_failure: "{{ ansible_failed_result.msg | default(ansible_failed_task.name) }}"
        blixard_suspects: >-
          {{ (blixard_verify_seen | blixard.core.verify_canary_verdict(plan=blixard_verify_plan)).suspects
             if blixard_verify_plan is defined else [] }}

    - name: Fail unless another node may be the cause
      ansible.builtin.fail:
        msg: "{{ blixard_canary_failure }}"
      when: blixard_suspects | length == 0

    - name: Repeat the canary with other nodes
      ansible.builtin.include_role:
        name: blixard.core.verify
        tasks_from: canary.yml
        apply:
          environment: "{{ blixard_host_environment }}"
      vars:
        blixard_verify_accepted: "{{ blixard_accepted }}"
        blixard_verify_avoided: "{{ blixard_suspects }}"
