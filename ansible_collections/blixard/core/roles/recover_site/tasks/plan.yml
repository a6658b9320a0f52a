---
# These tasks write only temporary files, and so also run in check mode.
- name: Plan the recovery
  check_mode: false
  diff: false
  block:
    - name: Create an empty temporary directory
      ansible.builtin.file:
        path: "{{ blixard_recover_directory }}"
        state: "{{ item }}"
        mode: "0700"
      loop: [absent, directory]
      changed_when: false

    - name: Copy the state backup
      ansible.builtin.copy:
        src: "{{ blixard_recover_state_file }}"
        dest: "{{ blixard_recover_directory }}/state"
        mode: "0600"
      changed_when: false
      when: blixard_recover_state_file is truthy

    - name: Fetch the state backup from the bucket
      ansible.builtin.command:
        argv: >-
          {{ ['blixard', 'vm', 'backup', 'offsite', 'fetch-state', blixard_recover_bucket_file,
              '--key', blixard_recover_bucket_key, '--to', blixard_recover_directory ~ '/state']
             + [blixard_recover_state_id] | select | list }}
      environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
      vars:
        blixard_recover_bucket_file: >-
          {{ blixard_settings.backup.buckets[blixard_recover_bucket]
             | default('/etc/blixard/backup-buckets/' ~ blixard_recover_bucket ~ '.toml') }}
        blixard_recover_bucket_key: >-
          {{ blixard_settings.backup['keys'][blixard_recover_bucket]
             | default('/etc/blixard/backup-keys/' ~ blixard_recover_bucket ~ '.key') }}
      changed_when: false
      when: blixard_recover_bucket is truthy

    - name: Find the best recovery point of each VM
      ansible.builtin.command:
        argv: >-
          {{ ['blixard', 'cluster', 'recovery', 'plan', blixard_recover_directory ~ '/state', '--output', 'json']
             + blixard_recover_pool_options + blixard_recover_mode_option }}
      environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
      register: blixard_recover_planned
      changed_when: ansible_check_mode and blixard_recover_status.is_empty

- name: Show what each VM loses
  ansible.builtin.debug:
    msg:
      state_of: "{{ '%Y-%m-%d %H:%M:%S UTC' | strftime(blixard_recover_plan.state_at_ms // 1000, utc=true) }}"
      former_nodes: "{{ blixard_recover_plan.nodes | join(', ') }}"
      vms: >-
        {{ blixard_recover_plan.vms | map(attribute='name') | zip(blixard_recover_plan.vms | map(attribute='loss'))
           | map('join', ': ') | list }}
      warnings: "{{ blixard_recover_plan.warnings }}"
