/* Writes blocks as QEMU does for a guest that keeps changing its buffers: changing_writes FILE CACHE IO
 * CACHE and IO are the attributes of a disk's driver in libvirt's XML. */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <pthread.h>
#include <stdint.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { BLOCKS = 40, BLOCK_BYTES = 1 << 20, PAGE_BYTES = 4096 };
static volatile char buffer[BLOCK_BYTES] __attribute__((aligned(PAGE_BYTES)));

static void *keep_changing(void *unused) {
    for (;;)
        for (int at = 0; at < BLOCK_BYTES; at += PAGE_BYTES) buffer[at]++;
    return unused;
}

static long write_native(int file, off_t offset) {
    static aio_context_t context;
    struct iocb request = {.aio_lio_opcode = IOCB_CMD_PWRITE, .aio_fildes = file,
                           .aio_buf = (uintptr_t)buffer, .aio_nbytes = BLOCK_BYTES, .aio_offset = offset};
    struct iocb *requests[] = {&request};
    struct io_event event;
    if (!context && syscall(SYS_io_setup, 1L, &context)) err(1, "io_setup");
    if (syscall(SYS_io_submit, context, 1L, requests) != 1) err(1, "io_submit");
    if (syscall(SYS_io_getevents, context, 1L, 1L, &event, NULL) != 1) err(1, "io_getevents");
    return event.res;
}

int main(int count, char **arguments) {
    if (count != 4) errx(2, "usage: changing_writes FILE CACHE IO");
    int is_direct = !strcmp(arguments[2], "none"), is_native = !strcmp(arguments[3], "native");
    int file = open(arguments[1], O_CREAT | O_RDWR | (is_direct ? O_DIRECT : 0), 0600);
    pthread_t guest;
    if (file < 0 || ftruncate(file, BLOCKS * BLOCK_BYTES)) err(1, "%s", arguments[1]);
    if (pthread_create(&guest, NULL, keep_changing, NULL)) errx(1, "cannot start a thread");
    for (off_t offset = 0; offset < BLOCKS * BLOCK_BYTES; offset += BLOCK_BYTES) {
        long written = is_native ? write_native(file, offset) : pwrite(file, (void *)buffer, BLOCK_BYTES, offset);
        if (written != BLOCK_BYTES || fdatasync(file)) errx(1, "a write has failed");
    }
    return 0;
}
