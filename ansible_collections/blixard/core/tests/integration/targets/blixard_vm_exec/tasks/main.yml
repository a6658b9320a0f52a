---
- name: Exercise blixard_vm_exec and blixard_vm_copy, with one boot for both
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Start a guest, and leave the waiting to the next task
      blixard.core.blixard_vm:
        name: "itest-guest-{{ nonce }}"
        state: started
        image: "itest-boot:{{ nonce }}"
        memory: 128MiB
        wait: false

    - name: Plan to run a script
      blixard.core.blixard_vm_exec: &wanted
        name: "itest-guest-{{ nonce }}"
        shell: tee /tmp/made; echo "$WHO" >&2
        stdin: hello
        env: {WHO: ansible}
        creates: /tmp/made
      check_mode: true
      register: planned

    - name: Run a script
      blixard.core.blixard_vm_exec: *wanted
      register: done

    - name: Repeat it as a module
      blixard.core.blixard_vm_exec:
        <<: *wanted
        transport: target
      register: again

    - name: Skip a program
      blixard.core.vm_exec: # noqa: fqcn[canonical]
        name: "itest-guest-{{ nonce }}"
        argv: [rm, /tmp/missing]
        removes: /tmp/missing
      register: needless

    - name: The script ran once
      ansible.builtin.assert:
        that:
          - planned is changed
          - done is changed
          - again is not changed
          - (done.rc, done.stdout, done.stderr) == (0, 'hello', 'ansible')
          - needless is not changed

    - name: Plan to copy a file into the guest
      blixard.core.blixard_vm_copy: &copy
        name: "itest-guest-{{ nonce }}"
        src: "{{ role_path }}/aliases"
        dest: /tmp/a copy
        mode: "0640"
      check_mode: true
      register: planned

    - name: Copy a file into the guest
      blixard.core.blixard_vm_copy: *copy
      register: done

    - name: Repeat it as a module
      blixard.core.blixard_vm_copy:
        <<: *copy
        transport: target
      register: again

    - name: Look at it there
      blixard.core.blixard_vm_exec:
        name: "itest-guest-{{ nonce }}"
        argv: [stat, -c, "%a", /tmp/a copy]
      register: seen

    - name: Fetch it
      blixard.core.vm_copy: # noqa: fqcn[canonical]
        name: "itest-guest-{{ nonce }}"
        direction: from_vm
        src: /tmp/a copy
        dest: "{{ output_dir }}/fetched"

    - name: It was copied once, and came back the same
      ansible.builtin.assert:
        that:
          - planned is changed
          - done is changed
          - again is not changed
          - planned.diff == done.diff
          - seen.stdout == '640'
          - lookup('file', output_dir ~ '/fetched') == lookup('file', role_path ~ '/aliases')

  always:
    - name: Remove the VM
      blixard.core.blixard_vm:
        name: "itest-guest-{{ nonce }}"
        state: absent
        force: true
