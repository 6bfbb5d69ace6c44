/* Delays the syncs and positioned reads of a process, or hangs a worker. `slow_disk.py` builds and preloads this library.
 *
 * SLOW_DISK_FILE holds four 64-bit integers: the delay of a sync and of a read in microseconds, the number of calls that
 * were delayed, and the worker that hangs, or 0. A call that waits sees a new value, so a hung disk can come back. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/magic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <time.h>
#include <unistd.h>

enum { SYNC, READ, DELAYED, WORKER, FIELDS };

static _Atomic int64_t *shared;

__attribute__((constructor)) static void begin(void) {
    const char *path = getenv("SLOW_DISK_FILE");
    if (!path) return;
    int file = open(path, O_RDWR | O_CLOEXEC);
    shared = mmap(NULL, FIELDS * sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED) abort();
    close(file);
}

static int64_t now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

static void delay(int kind) {
    if (!shared || shared[kind] == 0) return;
    shared[DELAYED]++;
    int64_t began = now_us();
    while (now_us() - began < shared[kind]) usleep(2000);
}

int fsync(int file) {
    delay(SYNC);
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    delay(SYNC);
    return syscall(SYS_fdatasync, file);
}

ssize_t pread64(int file, void *bytes, size_t count, off64_t offset) {
    /* A worker reads its scheduling statistics from /proc, which is on no disk. */
    struct statfs system;
    if (fstatfs(file, &system) != 0 || system.f_type != PROC_SUPER_MAGIC) delay(READ);
    return syscall(SYS_pread64, file, bytes, count, offset);
}

/* A worker holds no lock when it polls its sockets, so the other threads go on. */
int epoll_wait(int poller, struct epoll_event *events, int most, int timeout_ms) {
    char name[16];
    int worker;
    if (shared && shared[WORKER] && prctl(PR_GET_NAME, name) == 0 && sscanf(name, "node-%*d-work-%d", &worker) == 1) {
        while (shared[WORKER] == worker) usleep(2000);
    }
    return epoll_pwait(poller, events, most, timeout_ms, NULL);
}
