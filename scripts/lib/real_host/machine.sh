# shellcheck shell=bash
# The QEMU process of the real host and the ssh connection to it. Their files are in $STATE.

readonly RELEASE=trixie
readonly BOOT_SECONDS=3600 # a boot takes two minutes of CPU time, and the machine may be busy

# start_qemu [OPTION...]
#
# The CPU is emulated with AMD's virtualization extensions, so the host has a working KVM on any machine.
# A Linux guest on that KVM panics if it uses XSAVE, so the CPU has neither XSAVE nor what depends on it.
# With -icount, the host's clock counts instructions, so no timeout inside the host expires because this machine
# is busy. The drawback is that the host's clock falls behind. REAL_CLOCK=yes turns that off.
# KERNEL_OPTIONS extends the kernel's command line.
start_qemu() {
    local disk clock=(-icount 'shift=0,sleep=on')
    if [ "${REAL_CLOCK:-no}" = yes ]; then clock=(); fi
    disk=$(layer disk "$RELEASE")
    rm -f "$STATE"/monitor.{in,out}
    mkfifo "$STATE"/monitor.{in,out}
    (
        cd "$STATE" || exit
        exec setsid qemu-system-x86_64 -name blixard-real-host -nodefaults -no-user-config -display none \
            -machine q35 -accel tcg,tb-size=1024 "${clock[@]}" -smp 1 -m 3072 \
            -cpu EPYC,+svm,+npt,-xsave,-xsaveopt,-xsavec,-xgetbv1,-avx,-avx2,-fma,-f16c \
            -kernel "$disk/vmlinuz" -initrd "$disk/initrd" \
            -append "root=LABEL=root rw console=ttyS0 quiet no_timer_check mitigations=off cryptomgr.notests ${KERNEL_OPTIONS:-}" \
            -drive file=root.qcow2,if=virtio,cache=unsafe -drive file=opt.raw,format=raw,if=virtio,cache=unsafe \
            -device virtio-rng-pci -device i6300esb -action watchdog=reset \
            -netdev user,id=uplink,restrict=on,hostfwd=tcp:127.0.0.1:0-10.0.2.15:22 -device virtio-net-pci,netdev=uplink,romfile= \
            -serial file:console.log -monitor pipe:monitor "$@"
    ) </dev/null >"$STATE/qemu.log" 2>&1 &
    echo $! >"$STATE/pid"
    write_ssh_config "$disk/key"
}

# Also check the working directory: after a reboot of this machine, the PID may belong to another program.
is_running() {
    [ -f "$STATE/pid" ] && [ "/proc/$(<"$STATE/pid")/cwd" -ef "$STATE" ]
}

require_running() {
    if is_running; then return; fi
    cat "$STATE/qemu.log" >&2 || true
    fail "the real host's QEMU is not running" "scripts/real-host up"
}

# write_ssh_config KEY: finds the free port that the kernel assigned to QEMU, and writes ssh_config.
write_ssh_config() {
    local port=
    until [ -n "$port" ]; do
        sleep 0.5
        require_running
        port=$(ss -Hltnp | sed -n "s/.* 127\.0\.0\.1:\([0-9]*\) .*pid=$(<"$STATE/pid"),.*/\1/p")
    done
    if [ ! -f "$STATE/key" ]; then install -m 600 "$1" "$STATE/key"; fi
    cat >"$STATE/ssh_config" <<END
Host real-host
    HostName 127.0.0.1
    Port $port
    User root
    IdentityFile key
    IdentitiesOnly yes
    BatchMode yes
    StrictHostKeyChecking no
    UserKnownHostsFile /dev/null
    LogLevel ERROR
    KexAlgorithms curve25519-sha256
    ControlPath ssh
END
}

# The saved host is paused, and QEMU ignores `cont` while it still loads the memory.
resume() {
    local line=
    until [[ $line == *running* ]]; do
        sleep 0.5
        require_running
        printf '%s\n' cont 'info status' 1<>"$STATE/monitor.in"
        line=$(timeout 10 grep -a -m 1 'VM status' "$STATE/monitor.out" || true)
    done
}

# run_ssh ARGUMENT...: uses relative paths, because a Unix socket path is limited to 107 bytes.
run_ssh() {
    (cd "$STATE" && exec ssh -F ssh_config "$@")
}

on_host() {
    run_ssh real-host "$@"
}

# connect: opens the connection that all commands share, because a login takes seconds there.
# It also makes the daemon's API available as $STATE/api.sock.
connect() {
    local deadline=$((SECONDS + BOOT_SECONDS))
    disconnect
    until run_ssh -o ConnectTimeout=120 -o StreamLocalBindUnlink=yes -fNM \
        -L ./api.sock:/run/blixard/api.sock real-host </dev/null >>"$STATE/ssh.log" 2>&1; do
        require_running
        if [ "$SECONDS" -gt "$deadline" ]; then fail "no ssh login within $BOOT_SECONDS s" "less $STATE/console.log"; fi
        sleep 3
    done
}

disconnect() {
    if [ -S "$STATE/ssh" ]; then run_ssh -O exit real-host 2>/dev/null || true; fi
    rm -f "$STATE/ssh"
}

# A failed unit is not an error here. The tests check for failed units.
await_boot() {
    connect
    on_host 'systemctl is-system-running --wait || systemctl --failed'
}

await_exit() {
    while is_running; do sleep 0.2; done
}

stop_qemu() {
    disconnect
    if is_running; then kill -KILL "$(<"$STATE/pid")"; fi
    await_exit
}
