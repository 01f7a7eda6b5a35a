// Imitates a slow disk, as a preloaded library. While the working directory has a file named `slow-disk`, each call that
// waits for the disk takes as long as writing the file's new bytes at BYTES_PER_SECOND, plus a fixed latency.
#define _GNU_SOURCE
#include <fcntl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define LATENCY_US 20000
#define FILES 4096

// The size of each file at its last sync, by inode number.
static _Atomic off_t synced[FILES];

static void wait_for_disk(int fd) {
    struct stat file;
    if (fstat(fd, &file) != 0) return;

    off_t new_bytes = file.st_size - synced[file.st_ino % FILES];
    synced[file.st_ino % FILES] = file.st_size;
    // A file that seems to have shrunk is a new one with the same inode number.
    if (new_bytes < 0) new_bytes = file.st_size;

    if (access("slow-disk", F_OK) == 0) usleep(LATENCY_US + new_bytes * 1000000 / BYTES_PER_SECOND);
}

int fsync(int fd) {
    wait_for_disk(fd);
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    wait_for_disk(fd);
    return syscall(SYS_fdatasync, fd);
}

int sync_file_range(int fd, off64_t offset, off64_t count, unsigned int flags) {
    if (flags & (SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WAIT_AFTER)) wait_for_disk(fd);
    return syscall(SYS_sync_file_range, fd, offset, count, flags);
}
