---
- name: Wait for the new feature level
  block:
    - name: Poll the cluster's feature level
      ansible.builtin.command:
        argv: "{{ blixard_survey_command }}"
        stdin: "{{ lookup('ansible.builtin.file', 'upgrade_survey.py') }}"
      register: blixard_resurveyed
      until: >-
        blixard_resurveyed.rc == 0
        and (blixard_resurveyed.stdout | from_json).level >= (blixard_resurveyed.stdout | from_json).supported_level
      retries: 300
      delay: 2
      changed_when: false
  rescue:
    - name: Report that the feature level is not enabled
      ansible.builtin.fail:
        msg: >-
          The cluster has not enabled the new feature level, and high availability stays disarmed.
          "blixard cluster status" shows which member is missing. Start its daemon, or remove a dead member with
          "blixard cluster remove NAME". Then run the playbook again.
