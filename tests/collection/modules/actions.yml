---
- name: Exercise the features of the action plugins
  hosts: all
  gather_facts: false
  tasks:
    - name: Pass an unknown option
      blixard.core.vm: {name: a, cpu: 2}
      register: it
      failed_when: "'Unsupported parameters for (blixard.core.vm) module: cpu.' not in it.msg"

    - name: Create a set with secrets in suboptions
      blixard.core.vms:
        defaults:
          image: tiny:1
          state: started
          memory: 96
          description: first
          user_data: {password: "{{ lookup('env', 'SECRET') }}"}
        vms:
          - {name: a, memory: ""}
          - {name: b, user_data: "#!/bin/sh\n# {{ lookup('env', 'SECRET') }}"}
      register: it
      failed_when: it is failed or it.vms[0].vm.spec.memory_mib != 96

    - name: Leave options empty
      blixard.core.vm:
        name: "{{ item.name }}"
        transport: "{{ item.transport }}"
        description: ""
        state: ""
        image: ""
        vcpus: ""
        memory: ""
        node: ""
        nics: ""
        labels: ""
        force: ""
        wait_for: ""
      loop: [{name: a, transport: controller}, {name: b, transport: target}]
      register: it
      failed_when: it.actions != ['update description']

    - name: Leave the address of a rule without a value
      blixard.core.security_group:
        name: ssh
        ingress: [{protocol: tcp, ports: 22, address: "{{ item.address }}"}]
        transport: "{{ item.transport }}"
      loop: [{address: null, transport: controller}, {address: null, transport: target}]
      register: it
      failed_when: it.error.field != 'ingress[0].address'

    - name: Omit the address of a rule
      blixard.core.security_group: {name: ssh, ingress: [{protocol: tcp, ports: 22, address: "{{ omit }}"}]}
      check_mode: true

    - name: Use aliases
      blixard.core.vms:
        defaults: {state: running, cores: 1, disk: ""}
        vms: [{name: a, memory: 96}]
      register: it
      failed_when: it is failed or it is changed

    - name: Pass both an option and its alias
      blixard.core.vm: {name: a, vcpus: 1, cores: 2}
      register: it
      failed_when: "'vcpus is set more than once' not in it.msg"

    - name: Pass URLs that contain secrets
      blixard.core.image:
        name: gone
        state: absent
        url: "https://me:{{ lookup('env', 'SECRET') }}@images.example/a.raw?key={{ lookup('env', 'SECRET') }}"
        checksum: "https://images.example/SHA256SUMS?key={{ lookup('env', 'SECRET') }}"
        transport: "{{ item }}"
      loop: [controller, target]

    - name: Leave the list of a set empty by mistake
      blixard.core.vms: {vms: "{{ item }}", selector: {set: web}, purge: true}
      loop: ["", null]
      register: it
      failed_when: it is not failed

    - name: Look for an image on the target
      blixard.core.image: {name: sent, path: /no/such.raw, transport: target}
      register: it
      failed_when: it.msg is not search('on ' ~ machine ~ '.*use controller_path')

    - name: Upload from the controller, once
      blixard.core.image: {name: sent, controller_path: one.raw, transport: "{{ item }}"}
      loop: [target, target, controller]
      loop_control: {index_var: at}
      register: it
      failed_when: it is failed or it.changed != (at == 0)

    - name: Upload in the background
      blixard.core.image: {name: sent, version: 2, controller_path: two.raw}
      async: 300
      poll: 1

    - name: Copy a file from a vault
      blixard.core.vm_copy: {name: a, src: vaulted, dest: /etc/key}

    - name: Check that the file was copied decrypted
      blixard.core.vm_copy: {name: a, content: "{{ lookup('env', 'SECRET') }}", dest: /etc/key}
      register: it
      failed_when: it is failed or it is changed

    - name: Create a token without no_log
      blixard.core.token: {name: logged, role: viewer}
      register: it
      failed_when: "'set no_log' not in it.msg"

    - name: Create a token
      blixard.core.token: {name: logged, role: viewer}
      no_log: true
      register: it
      failed_when: it.secret | length != 60
