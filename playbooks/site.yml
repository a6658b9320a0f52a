---
# An example site for several teams, which docs/getting-started/tutorial.md explains. The teams and
# the settings are in inventories/site/group_vars/all.
#   ansible-playbook -i inventories/site playbooks/site.yml
- name: Set up the teams and their VMs
  hosts: localhost
  gather_facts: false
  vars:
    database_cpu_weight: 400 # four times the CPU time of other guests while the host is busy
    guest_user_data:
      runcmd: [systemctl start qemu-guest-agent]
  tasks:
    # The other tasks would ignore a misspelt optional key. If you add a key to the teams, add it here.
    - name: Check the teams in teams.yml
      ansible.builtin.validate_argument_spec:
        argument_spec:
          team:
            type: dict
            options:
              name: {required: true}
              subnet: {required: true}
              quota:
                type: dict
                required: true
                options:
                  vms: {type: int, required: true}
                  vcpus: {type: int, required: true}
                  memory: {required: true}
                  disk: {required: true}
              web_servers: {type: list, elements: dict, required: true}
              # These two keys are optional, but must have a value if they are present.
              ssh_keys: {type: list, required: "{{ 'ssh_keys' in team }}"}
              database:
                type: dict
                required: "{{ 'database' in team }}"
                options: {volume_size: {required: true}, vcpus: {}, memory: {}}
      loop: "{{ teams }}"
      loop_control: {loop_var: team, label: "{{ team.name | default(team) }}"}

    - name: Set the quotas
      blixard.core.blixard_quota:
        tenant: "{{ item.name }}"
        vms: "{{ item.quota.vms }}"
        vcpus: "{{ item.quota.vcpus }}"
        memory: "{{ item.quota.memory }}"
        disk: "{{ item.quota.disk }}"
        max_cpu_weight: "{{ database_cpu_weight }}"
      loop: "{{ teams }}"
      loop_control: {label: "{{ item.name }}"}

    - name: Create a private directory for the tokens
      ansible.builtin.file:
        path: "{{ site_token_directory }}"
        state: directory
        mode: "0700"
      tags: [tokens]

    # The secret goes only into the file. If the token exists and its file does not, the task fails
    # instead of replacing a token that the team still uses.
    - name: Create the tokens
      blixard.core.blixard_token:
        name: "{{ item.name }}"
        role: operator
        tenants: ["{{ item.name }}"]
        ttl: 90d
        dest: "{{ site_token_directory }}/{{ item.name }}.token"
      loop: "{{ teams }}"
      loop_control: {label: "{{ item.name }}"}
      tags: [tokens]

    - name: Create the private networks
      blixard.core.blixard_network:
        name: "{{ item.name }}"
        tenant: "{{ item.name }}"
        subnet: "{{ item.subnet }}"
        gateway: true # the database downloads its packages through the gateway
      loop: "{{ teams }}"
      loop_control: {label: "{{ item.name }}"}

    - name: Allow connections to the web servers
      blixard.core.blixard_security_group:
        name: "{{ item.name }}-web"
        tenant: "{{ item.name }}"
        ingress:
          - {protocol: tcp, ports: "ssh,http,https"}
      loop: "{{ teams }}"
      loop_control: {label: "{{ item.name }}"}

    - name: Let web servers reach their database
      blixard.core.blixard_security_group:
        name: "{{ item.name }}-db"
        tenant: "{{ item.name }}"
        ingress:
          - {protocol: tcp, ports: "ssh,postgresql", group: "{{ item.name }}-web"}
      loop: "{{ teams | selectattr('database', 'defined') }}"
      loop_control: {label: "{{ item.name }}"}

    - name: Run the databases
      blixard.core.blixard_vm:
        name: "{{ item.name }}-db"
        tenant: "{{ item.name }}"
        labels: {managed_by: site, role: db}
        image: "{{ site_image }}"
        vcpus: "{{ item.database.vcpus | default(1) }}"
        memory: "{{ item.database.memory | default('1GiB') }}"
        cpu_weight: "{{ database_cpu_weight }}"
        disk: "{{ site_root_disk_size }}"
        disks: [{volume: "{{ item.name }}-data", size: "{{ item.database.volume_size }}"}]
        nics: [{network: "{{ item.name }}"}]
        security_groups: ["{{ item.name }}-db"]
        protect: {copies: 1}
        ha: restart
        deletion_protection: true
        ssh_keys: "{{ item.ssh_keys | default(site_ssh_keys) }}"
        packages: [qemu-guest-agent]
        user_data: "{{ guest_user_data }}"
        state: started
        wait_for: [cloud_init]
        wait_timeout: 1200
      loop: "{{ teams | selectattr('database', 'defined') }}"
      loop_control: {label: "{{ item.name }}"}

    - name: Retain deleted VMs
      blixard.core.blixard_vm_retention:
        keep: "{{ site_vm_retention }}"

    - name: Run the web servers
      blixard.core.blixard_vms:
        selector: {managed_by: site, role: web, team: "{{ item.name }}"}
        # A web server that is no longer listed is deleted. Its root disk stays until the retention ends.
        purge: true
        delete_disks: true
        defaults:
          tenant: "{{ item.name }}"
          image: "{{ site_image }}"
          memory: 512MiB
          disk: "{{ site_root_disk_size }}"
          nics: [{network: "{{ site_lan }}"}, {network: "{{ item.name }}"}]
          security_groups: ["{{ item.name }}-web"]
          placement: {prefer_apart: ["{{ item.name }}-web"]}
          ssh_keys: "{{ item.ssh_keys | default(site_ssh_keys) }}"
          packages: [qemu-guest-agent]
          user_data: "{{ guest_user_data }}"
          state: started
          wait_for: [cloud_init]
        vms: "{{ item.web_servers }}"
        wait_timeout: 1200
      loop: "{{ teams }}"
      loop_control: {label: "{{ item.name }}"}
      register: web_server_sets

    - name: Name the deleted web servers
      ansible.builtin.debug:
        msg: "{{ item.msg }}"
      loop: "{{ web_server_sets.results | map(attribute='purged') | flatten }}"
      loop_control: {label: "{{ item.name }}"}

    - name: Back up all VMs every night
      blixard.core.blixard_backup_schedule:
        name: nightly
        all: true
        at: "02:30"
        keep: {daily: 7, weekly: 4}

    - name: Send problems and failovers by mail
      blixard.core.blixard_notification_target:
        name: ops
        min_severity: warning
        smtp_host: "{{ site_smtp_host }}"
        smtp_port: "{{ site_smtp_port }}"
        username: "{{ vault_smtp_username | default(omit) }}"
        password: "{{ vault_smtp_password | default(omit) }}"
        sender: "{{ site_mail_sender }}"
        recipients: "{{ site_mail_recipients }}"

    - name: Add the new VMs to the inventory
      ansible.builtin.meta: refresh_inventory

- name: Configure the guests
  ansible.builtin.import_playbook: site_guests.yml
