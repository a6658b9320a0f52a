---
# The variables come from the survey in ../vars/surveys.yml.
# Text answers are read with the lookup blixard.core.answer, because ansible-core 2.19 turns "007" into 7.
- name: Create a VM
  hosts: localhost
  gather_facts: false
  vars:
    chosen_name: "{{ lookup('blixard.core.answer', 'vm_name') }}"
    ssh_keys: "{{ lookup('blixard.core.answer', 'vm_ssh_keys').splitlines() | map('trim') | select }}"
    network: "{{ lookup('blixard.core.answer', 'vm_network') }}"
    cloud_config: |
      #cloud-config
      ssh_authorized_keys: {{ ssh_keys | to_json }}
    current_networks: "{{ existing.vms | map(attribute='spec.nics') | flatten | map(attribute='network') }}"
    address: "{{ lookup('blixard.core.answer', 'vm_address') | trim }}"
    gateway: "{{ lookup('blixard.core.answer', 'vm_gateway') | trim }}"
    current_nic: >-
      {{ existing.vms | map(attribute='spec.nics') | flatten
         | selectattr('network', 'eq', network) | first | default({}) }}
    # An answer replaces only the addresses of its own IP version, and an empty gateway keeps the current gateway.
    same_version: "{{ ':' if ':' in address else '^[0-9./]+$' }}"
    static_addresses: "{{ current_nic.static_addresses | default([]) }}"
    gateways: "{{ current_nic.gateways | default([]) }}"
    chosen_labels: "{{ lookup('blixard.core.answer', 'vm_labels') | trim }}"
    sets_network: "{{ network | length > 0 and (network not in current_networks or address | length > 0) }}"
    nic: >-
      {{ {'network': network,
          'static_addresses': (static_addresses if address in static_addresses or not address
                               else [address] + static_addresses | reject('search', same_version) | list),
          'gateways': (gateways if gateway in gateways or not gateway
                       else [gateway] + gateways | reject('search', same_version) | list)}
         | dict2items | selectattr('value') | items2dict }}
  tasks:
    - name: Refuse an incomplete static address
      ansible.builtin.fail:
        msg: A static address needs the network, and a gateway needs a static address. Nothing was changed.
      when: (address | length > 0 and network | length == 0) or (gateway | length > 0 and address | length == 0)

    - name: Check whether the VM exists
      blixard.core.blixard_vm_info:
        name: "{{ chosen_name }}"
        caller: "{{ blixard_job }}"
      register: existing

    - name: Refuse to guess which interface to change
      ansible.builtin.fail:
        msg: >-
          VM {{ chosen_name }} exists, with interfaces on {{ current_networks | join(', ') }}. Nothing was changed.
          Leave the network empty, and edit the interfaces in the web UI or with blixard_vm.
      when: sets_network and current_networks | length > 1

    # The cluster refuses a gateway outside the address's subnet, but a single address has no subnet.
    - name: Refuse to guess the gateway of a single address
      ansible.builtin.fail:
        msg: The address {{ address }} has no subnet, so give its gateway too. Nothing was changed.
      when:
        - address is search('/128$' if ':' in address else '/32$')
        - address not in static_addresses and gateway | length == 0
        - gateways | select('search', same_version) | list | length > 0

    # The API never returns user-data, so the keys cannot be merged into it.
    - name: Protect the user-data of an existing VM
      when: ssh_keys | length > 0 and existing.vms | selectattr('user_data_sha256') | length > 0
      block:
        - name: Compare the user-data with the SSH keys
          blixard.core.blixard_vm:
            name: "{{ chosen_name }}"
            user_data: "{{ cloud_config }}"
            caller: "{{ blixard_job }}"
          check_mode: true
          diff: false
          register: comparison

        - name: Refuse to replace other user-data # noqa: no-handler
          ansible.builtin.fail:
            msg: >-
              VM {{ chosen_name }} exists, and the SSH keys would replace all of its user-data. Nothing was changed.
              Leave the keys empty, and add them in the guest.
          when: comparison is changed

    - name: Create or change the VM
      # An omitted option leaves that setting of an existing VM unchanged.
      blixard.core.blixard_vm:
        name: "{{ chosen_name }}"
        state: "{{ 'present' if existing.vms | rejectattr('power', 'eq', 'running') | list else 'started' }}"
        image: "{{ lookup('blixard.core.answer', 'vm_image') or omit }}"
        vcpus: "{{ omit if vm_vcpus | default('') in ['', none] else vm_vcpus }}"
        memory: "{{ lookup('blixard.core.answer', 'vm_memory') or omit }}"
        disk: "{{ lookup('blixard.core.answer', 'vm_disk') or omit }}"
        nics: "{{ [nic] if sets_network else omit }}"
        dns_servers: "{{ lookup('blixard.core.answer', 'vm_dns_servers') or omit }}"
        labels: "{{ chosen_labels or omit }}"
        purge_labels: false
        tenant: "{{ lookup('blixard.core.answer', 'vm_tenant') or omit }}"
        node: "{{ lookup('blixard.core.answer', 'vm_node') or omit }}"
        user_data: "{{ cloud_config if ssh_keys else omit }}"
        caller: "{{ blixard_job }}"
      register: result

    - name: Save the result as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_vm: "{{ result.vm }}"
        aggregate: false

    - name: Show the result
      ansible.builtin.debug:
        msg: "{{ result.msg }}"
