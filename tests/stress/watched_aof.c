// Shows when the kernel holds up the AOF, as a preloaded library. The file FLAG in the working directory contains `1` during
// an append, and during the fsync before the AOF moves on to a new file. The periodic fdatasync must hold up nobody.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_aof(int fd) {
    if (!(fcntl(fd, F_GETFL) & O_APPEND)) return 0;

    char link[32], path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, ".incr.aof");
}

static void set_flag(char value) {
    int saved_errno = errno;
    int flag = open(FLAG, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    syscall(SYS_write, flag, &value, 1L);
    close(flag);
    errno = saved_errno;
}

static long watch(long call, int fd, const void *bytes, size_t len) {
    if (!is_aof(fd)) return syscall(call, fd, bytes, len);

    set_flag('1');
    long result = syscall(call, fd, bytes, len);
    set_flag('0');
    return result;
}

ssize_t write(int fd, const void *bytes, size_t len) {
    return watch(SYS_write, fd, bytes, len);
}

int fsync(int fd) {
    return watch(SYS_fsync, fd, NULL, 0);
}
