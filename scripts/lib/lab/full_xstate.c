/*
 * Lets Debian 13's user-mode Linux run on a CPU with AMX. Load this library with LD_PRELOAD.
 *
 * Before Linux 6.13, user-mode Linux saves only the first 2,696 bytes of a process's XSAVE area. With AMX the
 * area is larger, and ptrace refuses to restore a part of it. The rest holds only the AMX registers, which
 * these processes have no permission to use, so zeros are its correct content.
 */
#include <cpuid.h>
#include <elf.h>
#include <linux/ptrace.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static char area[1 << 16]; /* too large for a kernel stack; the kernel has one processor */
static unsigned area_size;

__attribute__((constructor)) static void measure_area(void) {
    unsigned unused;
    __cpuid_count(0xd, 0, unused, area_size, unused, unused);
}

long ptrace(int request, pid_t pid, void *address, void *data) {
    struct iovec *part = data, whole = {area, area_size};
    long word;

    if (request == PTRACE_PEEKTEXT || request == PTRACE_PEEKDATA || request == PTRACE_PEEKUSR)
        return syscall(SYS_ptrace, request, pid, address, &word) < 0 ? -1 : word; /* as in libc */
    if (request == PTRACE_SETREGSET && (long)address == NT_X86_XSTATE && part->iov_len < area_size) {
        memcpy(area, part->iov_base, part->iov_len);
        data = &whole;
    }
    return syscall(SYS_ptrace, request, pid, address, data);
}
