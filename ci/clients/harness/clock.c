// A library for LD_PRELOAD. The file that CLOCK_FILE names has two 64-bit numbers, which a test may change at any time.
// The first shifts the wall clock, in seconds. If the second is set, the clock fails once on a shard's thread.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>
int clock_gettime(clockid_t id, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    static volatile long *told;
    if (!real) {
        told = mmap(0, 16, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("CLOCK_FILE"), O_RDWR | O_CLOEXEC), 0);
        real = dlsym(RTLD_NEXT, "clock_gettime");
    }
    int status = real(id, now);
    char thread[16];
    if (id != CLOCK_REALTIME) return status;
    now->tv_sec += told[0];
    if (!told[1] || prctl(PR_GET_NAME, thread) || !strstr(thread, "shard")) return status;
    told[1] = 0;
    errno = EIO;
    return -1;
}
