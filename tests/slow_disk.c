/* Delays the syncs and positioned reads of a process, or hangs a worker. `slow_disk.py` builds and preloads this library.
 *
 * SLOW_DISK_FILE holds six 64-bit integers: the delay of a sync and of a read in microseconds, the number of calls that
 * were delayed, the worker that hangs or 0, the delay of a read that misses the page cache, and the time until which the
 * disk is busy with those. A call that waits sees a new value, so a hung disk can come back. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/vfs.h>
#include <time.h>
#include <unistd.h>

enum { SYNC, READ, DELAYED, WORKER, MISS, BUSY_UNTIL, FIELDS };

/* The reads that miss the page cache share 125 MB/s. */
enum { BYTES_PER_US = 125 };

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

static void delay_miss(size_t count) {
    shared[DELAYED]++;
    int64_t now = now_us();
    int64_t busy_until = shared[BUSY_UNTIL];
    int64_t end;
    do {
        end = (busy_until > now ? busy_until : now) + (int64_t)count / BYTES_PER_US;
    } while (!atomic_compare_exchange_weak(&shared[BUSY_UNTIL], &busy_until, end));
    usleep(end - now + shared[MISS]);
}

ssize_t pread64(int file, void *bytes, size_t count, off64_t offset) {
    if (shared && shared[MISS]) {
        struct iovec buffer = {bytes, count};
        ssize_t cached = preadv2(file, &buffer, 1, offset, RWF_NOWAIT);
        if (cached == (ssize_t)count) return cached;
        if (cached > 0 || (cached < 0 && errno == EAGAIN)) delay_miss(count);
    }
    /* A worker reads its scheduling statistics from /proc, which is on no disk. */
    struct statfs system;
    if (fstatfs(file, &system) != 0 || system.f_type != PROC_SUPER_MAGIC) delay(READ);
    return syscall(SYS_pread64, file, bytes, count, offset);
}

/* PostgreSQL calls this one. */
ssize_t pread(int file, void *bytes, size_t count, off_t offset) {
    return pread64(file, bytes, count, offset);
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
