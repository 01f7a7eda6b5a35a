/* Imitates a kernel with pages of PAGE_BYTES, for a program that is started with LD_PRELOAD. `sysconf` tells that size,
 * anonymous mappings are aligned to it, and `madvise` and `munmap` refuse an unaligned start and round the length up.
 * jemalloc is built for the real page size. So it keeps the real kernel: it is the first to ask for the size, and its
 * mappings have other flags. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdint.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#define ROUNDED(bytes) (((bytes) + PAGE_BYTES - 1) / PAGE_BYTES * PAGE_BYTES)
#define MAPPINGS_MAX 4096

static struct { uintptr_t from, to; } mappings[MAPPINGS_MAX];
static int mapped, asked;

long sysconf(int name) {
    if (name == _SC_PAGESIZE && asked++ > 0) return PAGE_BYTES;
    long (*real)(int) = dlsym(RTLD_NEXT, "sysconf");
    return real(name);
}

void *mmap(void *at, size_t bytes, int protection, int flags, int fd, off_t offset) {
    if (at || flags != (MAP_PRIVATE | MAP_ANONYMOUS) || mapped >= MAPPINGS_MAX / 2)
        return (void *)syscall(SYS_mmap, at, bytes, protection, flags, fd, offset);
    long start = syscall(SYS_mmap, at, ROUNDED(bytes) + PAGE_BYTES, protection, flags, fd, offset);
    if (start == -1) return MAP_FAILED;
    int index = __atomic_fetch_add(&mapped, 1, __ATOMIC_SEQ_CST);
    mappings[index].from = ROUNDED((uintptr_t)start);
    mappings[index].to = mappings[index].from + ROUNDED(bytes);
    return (void *)mappings[index].from;
}

static int is_imitated(void *at) {
    for (int index = 0; index < mapped; index++)
        if (mappings[index].from <= (uintptr_t)at && (uintptr_t)at < mappings[index].to) return 1;
    return 0;
}

static int refused(void) {
    errno = EINVAL;
    return -1;
}

int madvise(void *at, size_t bytes, int advice) {
    if (!is_imitated(at)) return syscall(SYS_madvise, at, bytes, advice);
    if ((uintptr_t)at % PAGE_BYTES) return refused();
    static const char line[] = "a large page is discarded\n";
    if (advice == MADV_DONTNEED && write(STDERR_FILENO, line, sizeof line - 1) < 0) return -1;
    return syscall(SYS_madvise, at, ROUNDED(bytes), advice);
}

/* The addresses stay reserved, so that the allocator never gets them. */
int munmap(void *at, size_t bytes) {
    if (!is_imitated(at)) return syscall(SYS_munmap, at, bytes);
    if ((uintptr_t)at % PAGE_BYTES) return refused();
    int flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED;
    return syscall(SYS_mmap, at, ROUNDED(bytes), PROT_NONE, flags, -1, (off_t)0) == -1 ? -1 : 0;
}
