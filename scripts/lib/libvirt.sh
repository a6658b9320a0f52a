# shellcheck shell=bash
# Starts and stops libvirt, and probes for KVM.

has_systemd() {
    [ -d /run/systemd/system ]
}

libvirt_responds() {
    as_root timeout 10 virsh -q -c qemu:///system list --uuid >/dev/null 2>&1
}

# Starts libvirt unless it already responds, and records the started daemons in the ledger.
start_libvirt() {
    share_kvm_device
    if libvirt_responds; then return; fi
    if has_systemd; then
        ledger_add service libvirtd.service
        as_root systemctl start libvirtd
    else
        # libvirtd needs virtlogd for guest consoles. Without systemd, nothing else starts virtlogd.
        start_daemon virtlogd
        start_daemon libvirtd
    fi
    for _ in $(seq 50); do
        if libvirt_responds; then return; fi
        sleep 0.2
    done
    fail "libvirt does not respond on qemu:///system" "$(as_root_prefix)libvirtd --verbose"
}

# udev normally gives the kvm group access to /dev/kvm. If only root has access, libvirt probes QEMU's
# capabilities again for every operation, which takes seconds each time.
share_kvm_device() {
    if has_systemd || [ ! -e /dev/kvm ] || ! getent group kvm >/dev/null; then return; fi
    if [ "$(stat -c %G:%a /dev/kvm)" = kvm:660 ] || [ "$(stat -c %a /dev/kvm)" = 666 ]; then return; fi
    ledger_add device "$(stat -c '%u:%g %a' /dev/kvm)"
    as_root chgrp kvm /dev/kvm
    as_root chmod 660 /dev/kvm
}

start_daemon() {
    if daemon_is_running "$1"; then return; fi
    ledger_add daemon "$1"
    as_root "$1" -d
}

# The PID file outlives a killed daemon, so check the process's executable.
daemon_is_running() {
    local pid
    pid=$(as_root cat "/run/$1.pid" 2>/dev/null) && [ "$(as_root readlink "/proc/$pid/exe" | sed 's,.*/,,')" = "$1" ]
}

stop_daemon() {
    local pid
    if ! daemon_is_running "$1"; then return; fi
    pid=$(as_root cat "/run/$1.pid")
    send_signal TERM "$pid"
    for _ in $(seq 50); do
        if ! send_signal 0 "$pid"; then return; fi
        sleep 0.2
    done
    send_signal KILL "$pid"
}

# kvm_works: succeeds if a guest actually runs under KVM. /dev/kvm can exist, open and create a vCPU that never
# runs, so boot a single sector that writes a byte to QEMU's debug exit device. QEMU exits with (0x10 << 1) | 1.
# A KVM without hardware support emulates real mode, but fails at a boot loader's iret in protected mode.
kvm_works() {
    local sector status=0
    [ -e /dev/kvm ] || return 1
    sector=$(mktemp)
    {
        printf '\xfa\x31\xc0\x8e\xd8\x8e\xd0\xbc\x00\x7c' # cli; ax = ds = ss = 0; sp = 0x7c00
        printf '\x0f\x01\x16\x23\x7c\x40\x0f\x01\xf0'     # lgdt [0x7c23]; inc ax; lmsw ax
        printf '\xea\x18\x7c\x08\x00'                     # jmp 8:next
        printf '\x9c\x0e\x68\x1e\x7c\xcf'                 # pushf; push cs; push next; iret
        printf '\xb0\x10\xe6\xf4\xf4'                     # mov al,0x10; out 0xf4,al; hlt
        printf '\x0f\x00\x23\x7c\x00\x00\x00\x00'         # the GDT's limit and base, in its unused first entry
        printf '\xff\xff\x00\x00\x00\x9a\x00\x00'         # a 16-bit code segment
        head -c 459 /dev/zero
        printf '\x55\xaa'
    } >"$sector"
    as_root timeout -s KILL 3 qemu-system-x86_64 -accel kvm -m 16 -display none -nodefaults \
        -device isa-debug-exit,iobase=0xf4,iosize=4 \
        -drive "file=$sector,format=raw,if=ide" </dev/null >/dev/null 2>&1 || status=$?
    rm -f "$sector"
    [ "$status" -eq 33 ]
}

libvirt_version() {
    libvirtd --version 2>/dev/null | sed -n 's/.* \([0-9]*\.[0-9]*\).*/\1/p'
}

qemu_version() {
    qemu-system-x86_64 --version | sed -n '1s/.*version \([0-9]*\.[0-9]*\).*/\1/p'
}
