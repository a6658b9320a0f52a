---
# Runs on the first host. The role recover also uses these tasks.
- name: Join one host
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  vars:
    ansible_pipelining: true # keeps the token out of temporary files
    blixard_rebuild_members: "{{ (blixard_rebuild_cluster.stdout | from_json).members }}"
  block:
    - name: Wait until the members have caught up
      ansible.builtin.command:
        argv: [blixard, cluster, status, --output, json]
      register: blixard_rebuild_cluster
      changed_when: false
      until: >-
        blixard_rebuild_cluster.rc == 0
        and blixard_rebuild_members | selectattr('leads') | selectattr('address') | list | length > 0
        and blixard_rebuild_members | rejectattr('name', 'eq', blixard_rebuild_node)
            | selectattr('state', 'in', ['joining', 'catching_up']) | list | length == 0
      retries: 120
      delay: 1

    - name: Create an enrolment token for the host's former role
      ansible.builtin.command:
        argv: >-
          {{ ['blixard', 'cluster', 'token', 'create', '--quiet', '--ttl', '15m'] + blixard_rebuild_token_options }}
      register: blixard_rebuild_token
      changed_when: true
      failed_when: false
      no_log: true

    - name: Join with the token
      ansible.builtin.command:
        argv: >-
          {{ ['blixardd', '--token-file', '-', '--rejoin']
             + blixard_rebuild_members | selectattr('leads') | map(attribute='address')
               | map('regex_replace', '[0-9]+$', blixard_api_port | string) | list }}
        stdin: "{{ blixard_rebuild_token.stdout }}"
      delegate_to: "{{ blixard_rebuild_joiner }}"
      register: blixard_rebuild_joined
      changed_when: true
      failed_when: false
      no_log: true
      when: blixard_rebuild_token.rc == 0

    - name: Fail if the host did not join
      ansible.builtin.fail:
        msg: >-
          {{ blixard_rebuild_joiner }} did not join:
          {{ blixard_rebuild_joined.stderr | default(blixard_rebuild_token.stderr, true) }}
      when: blixard_rebuild_joined.rc | default(1) != 0

    - name: Start the host's daemon
      ansible.builtin.systemd:
        name: blixardd
        state: started
      delegate_to: "{{ blixard_rebuild_joiner }}"
