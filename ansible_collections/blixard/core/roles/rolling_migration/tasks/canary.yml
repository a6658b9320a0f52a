---
- name: Test the host, and find the nodes to which a failure may be due
  block:
    - name: Test the host with a canary
      ansible.builtin.include_role:
        name: blixard.core.verify
        tasks_from: canary.yml
        apply:
          environment: "{{ blixard_host_environment }}"
      vars:
        blixard_verify_accepted: "{{ blixard_accept | blixard.core.as_list }}"
        blixard_verify_avoided: "{{ blixard_step.suspects }}"
  rescue:
    - name: Record the failure of the canary
      blixard.core.blixard_rolling_step:
        phase: fail
        result:
          task: ""
          msg: "{{ ansible_failed_result.msg | default(ansible_failed_task.name) }}"
          suspects: >-
            {{ (blixard_verify_seen | blixard.core.verify_canary_verdict(plan=blixard_verify_plan)).suspects
               if blixard_verify_plan is defined else [] }}
      environment: "{{ blixard_host_environment }}"
