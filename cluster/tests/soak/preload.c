/* Preloaded into a node to shift its wall clock and to fail or hang its fsync calls. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* The file that SOAK_CONTROL names. Control in nodes.py has the same layout. */
struct control {
    _Atomic int64_t clock_offset_seconds;
    _Atomic int64_t syncs_to_fail;
    _Atomic int64_t hang_syncs;
    _Atomic int64_t syncs_affected;
};

static struct control *control;
static int (*real_clock_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void map_control(void) {
    const char *path = getenv("SOAK_CONTROL");
    int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    void *mapped = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (mapped == MAP_FAILED) abort();
    close(fd);
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    control = mapped;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    /* The allocator reads the clock before the constructor has run. */
    if (!control) return syscall(SYS_clock_gettime, clock, time);
    int result = real_clock_gettime(clock, time);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) time->tv_sec += control->clock_offset_seconds;
    return result;
}

static int faulty_sync(long call, int fd) {
    if (control->hang_syncs) control->syncs_affected++;
    while (control->hang_syncs) usleep(10000);
    if (control->syncs_to_fail > 0 && control->syncs_to_fail-- > 0) {
        control->syncs_affected++;
        errno = EIO;
        return -1;
    }
    return syscall(call, fd);
}

int fsync(int fd) { return faulty_sync(SYS_fsync, fd); }

int fdatasync(int fd) { return faulty_sync(SYS_fdatasync, fd); }
