/* Logs a process's changes to the files under one directory, so that a test can undo those that were never synced.
 *
 * `power.rs` builds and preloads this library and reads the log. POWER_DATA is the watched directory. POWER_NOTES holds
 * the file `log` and, in `links`, a hard link to each deleted file. mkdir counts as immediately durable, and
 * sync_file_range as making nothing durable. Each sync is delayed by SYNC_US, so that power cuts find more unsynced data.
 *
 * Control files in POWER_NOTES: while `hold` exists, syncs block and create `held`. `fail` contains a path relative to
 * POWER_DATA; the next sync under that path fails and deletes `fail`. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define FILES_MAX 65536
#define SYNC_US 3000
#define REAL(name) ((__typeof__(&name))real(#name))

enum { WRITE = 1, RESIZE, SYNC, CREATE, UNLINK, RENAME, LOSE };

/* A log entry: this header, then `names` bytes of paths (each ends in a zero), then `old` bytes that were overwritten or cut off. */
struct head {
    uint64_t kind, inode, offset, length, size_before, names, old;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static char data[PATH_MAX], notes[PATH_MAX - 64];
static unsigned char is_noted[FILES_MAX];
static int notes_file = -1;

static void *real(const char *name) {
    void *found = dlsym(RTLD_NEXT, name);
    if (!found) abort();
    return found;
}

/* Exits on any operation that cannot be logged, so that the test cannot pass by accident. */
static void fatal(const char *why) {
    dprintf(2, "ERROR power.c: %s\n", why);
    _exit(99);
}

__attribute__((constructor)) static void begin(void) {
    const char *below = getenv("POWER_DATA"), *into = getenv("POWER_NOTES");
    if (!below || !into) return;
    snprintf(data, sizeof data, "%s/", below);
    snprintf(notes, sizeof notes, "%s", into);
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/log", notes);
    notes_file = REAL(open64)(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
    if (notes_file < 0) fatal("cannot open the change log");
}

/* Whether `path` is the watched directory or lies under it. */
static int is_noted_path(const char *path) {
    size_t size = strlen(data) - 1;
    return notes_file >= 0 && strncmp(path, data, size) == 0 && (path[size] == 0 || path[size] == '/');
}

static int is_file_noted(int file) {
    return file >= 0 && file < FILES_MAX && is_noted[file];
}

static void note(struct head head, const char *names, const void *old) {
    struct iovec parts[] = {{&head, sizeof head}, {(void *)names, head.names}, {(void *)old, head.old}};
    ssize_t size = sizeof head + head.names + head.old;
    if (writev(notes_file, parts, 3) != size) fatal("short write to the change log");
}

static uint64_t parent_inode(const char *path) {
    char copy[PATH_MAX];
    struct stat64 about;
    snprintf(copy, sizeof copy, "%s", path);
    return stat64(dirname(copy), &about) == 0 ? about.st_ino : 0;
}

/* Hard-links a file that is about to be deleted or replaced; returns its inode, 0 if there is no such file. */
static uint64_t keep(const char *path) {
    char link_path[PATH_MAX];
    struct stat64 about;
    if (lstat64(path, &about) != 0) return 0;
    snprintf(link_path, sizeof link_path, "%s/links/%lu", notes, (unsigned long)about.st_ino);
    if (link(path, link_path) != 0 && errno != EEXIST) fatal("a removed file cannot be kept");
    return about.st_ino;
}

/* Bytes of a file from `offset` up to `end` or its end; the caller frees them. */
static void *old_bytes(int file, uint64_t offset, uint64_t end, uint64_t size, uint64_t *count) {
    *count = offset < size ? (end < size ? end : size) - offset : 0;
    if (*count == 0) return NULL;
    char path[64];
    snprintf(path, sizeof path, "/proc/self/fd/%d", file);
    void *bytes = malloc(*count);
    int readable = REAL(open64)(path, O_RDONLY | O_CLOEXEC);
    if (!bytes || readable < 0 || pread64(readable, bytes, *count, offset) != (ssize_t)*count) fatal("old bytes cannot be read");
    REAL(close)(readable);
    return bytes;
}

static void note_change(int file, uint64_t kind, uint64_t offset, uint64_t length) {
    struct stat64 about;
    if (fstat64(file, &about) != 0) fatal("fstat failed");
    struct head head = {.kind = kind, .inode = about.st_ino, .offset = offset, .length = length, .size_before = about.st_size};
    uint64_t end = kind == WRITE ? offset + length : UINT64_MAX;
    void *old = old_bytes(file, offset, end, about.st_size, &head.old);
    note(head, NULL, old);
    free(old);
}

int open64(const char *path, int flags, ...) {
    va_list more;
    va_start(more, flags);
    mode_t mode = flags & (O_CREAT | O_TMPFILE) ? va_arg(more, mode_t) : 0;
    va_end(more);
    if (!is_noted_path(path)) return REAL(open64)(path, flags, mode);
    pthread_mutex_lock(&lock);
    int is_new = (flags & O_CREAT) && access(path, F_OK) != 0;
    int file = REAL(open64)(path, flags & ~O_TRUNC, mode);
    int error = errno;
    if (file >= FILES_MAX) fatal("too many files");
    if (file >= 0) is_noted[file] = 1;
    if (file >= 0 && is_new) {
        note((struct head){.kind = CREATE, .inode = parent_inode(path), .names = strlen(path) + 1}, path, NULL);
    }
    /* Truncating is a step of its own, so that the log gets the bytes that it cuts off. */
    if (file >= 0 && !is_new && (flags & O_TRUNC)) {
        note_change(file, RESIZE, 0, 0);
        if (REAL(ftruncate64)(file, 0) != 0) fatal("a file cannot be truncated");
    }
    pthread_mutex_unlock(&lock);
    errno = error;
    return file;
}

int close(int file) {
    if (is_file_noted(file)) is_noted[file] = 0;
    return REAL(close)(file);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    if (!is_file_noted(file)) return REAL(pwrite64)(file, bytes, count, offset);
    pthread_mutex_lock(&lock);
    note_change(file, WRITE, offset, count);
    ssize_t written = REAL(pwrite64)(file, bytes, count, offset);
    int error = errno;
    pthread_mutex_unlock(&lock);
    errno = error;
    return written;
}

ssize_t write(int file, const void *bytes, size_t count) {
    if (!is_file_noted(file)) return REAL(write)(file, bytes, count);
    pthread_mutex_lock(&lock);
    int from = fcntl(file, F_GETFL) & O_APPEND ? SEEK_END : SEEK_CUR;
    note_change(file, WRITE, lseek64(file, 0, from), count);
    ssize_t written = REAL(write)(file, bytes, count);
    int error = errno;
    pthread_mutex_unlock(&lock);
    errno = error;
    return written;
}

int ftruncate64(int file, off64_t size) {
    if (!is_file_noted(file)) return REAL(ftruncate64)(file, size);
    pthread_mutex_lock(&lock);
    note_change(file, RESIZE, size, 0);
    int done = REAL(ftruncate64)(file, size);
    int error = errno;
    pthread_mutex_unlock(&lock);
    errno = error;
    return done;
}

static void wait_while_held(void) {
    char hold[PATH_MAX], held[PATH_MAX];
    snprintf(hold, sizeof hold, "%s/hold", notes);
    snprintf(held, sizeof held, "%s/held", notes);
    while (access(hold, F_OK) == 0) {
        REAL(close)(REAL(open64)(held, O_WRONLY | O_CREAT | O_CLOEXEC, 0644));
        usleep(1000);
    }
}

static int is_to_fail(int file) {
    char fail[PATH_MAX], self[64], path[PATH_MAX] = {0}, within[PATH_MAX] = {0};
    snprintf(fail, sizeof fail, "%s/fail", notes);
    int order = REAL(open64)(fail, O_RDONLY | O_CLOEXEC);
    if (order < 0) return 0;
    size_t start = strlen(data);
    memcpy(within, data, start);
    ssize_t size = read(order, within + start, sizeof within - start - 1);
    REAL(close)(order);
    snprintf(self, sizeof self, "/proc/self/fd/%d", file);
    if (size <= 0 || readlink(self, path, sizeof path - 1) < 0) fatal("cannot read the fail control file");
    return strncmp(path, within, strlen(within)) == 0 && REAL(unlink)(fail) == 0;
}

/* A sync makes durable only the changes that were logged before it started. */
static int synced(int file, int (*sync)(int)) {
    if (!is_file_noted(file)) return sync(file);
    struct stat64 about, so_far;
    pthread_mutex_lock(&lock);
    int is_known = fstat64(file, &about) == 0 && fstat64(notes_file, &so_far) == 0;
    pthread_mutex_unlock(&lock);
    if (!is_known) fatal("fstat failed");
    usleep(SYNC_US);
    wait_while_held();
    int is_lost = is_to_fail(file), done = is_lost ? -1 : sync(file);
    struct head head = {.kind = is_lost ? LOSE : SYNC, .inode = about.st_ino, .offset = so_far.st_size};
    if (is_lost || done == 0) note(head, NULL, NULL);
    if (is_lost) errno = EIO;
    return done;
}

int fsync(int file) {
    return synced(file, REAL(fsync));
}

int fdatasync(int file) {
    return synced(file, REAL(fdatasync));
}

int unlink(const char *path) {
    if (!is_noted_path(path)) return REAL(unlink)(path);
    pthread_mutex_lock(&lock);
    uint64_t inode = keep(path);
    if (inode) {
        struct head head = {.kind = UNLINK, .inode = parent_inode(path), .offset = inode, .names = strlen(path) + 1};
        note(head, path, NULL);
    }
    int done = REAL(unlink)(path);
    int error = errno;
    pthread_mutex_unlock(&lock);
    errno = error;
    return done;
}

int rename(const char *from, const char *to) {
    if (!is_noted_path(from)) return REAL(rename)(from, to);
    char names[2 * PATH_MAX];
    size_t size = strlen(from) + 1;
    memcpy(names, from, size);
    memcpy(names + size, to, strlen(to) + 1);
    pthread_mutex_lock(&lock);
    struct head head = {.kind = RENAME, .inode = parent_inode(to), .offset = keep(to), .names = size + strlen(to) + 1};
    note(head, names, NULL);
    int done = REAL(rename)(from, to);
    int error = errno;
    pthread_mutex_unlock(&lock);
    errno = error;
    return done;
}
