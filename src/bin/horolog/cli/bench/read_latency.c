// A preloaded library that delays every positional read by DELAY_MS while the file $READ_LATENCY_SWITCH exists.
// Concurrent reads wait at the same time, as on a network disk.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static ssize_t (*real_pread)(int, void *, size_t, off64_t);
static const char *switch_file;

__attribute__((constructor)) static void init(void) {
    real_pread = dlsym(RTLD_NEXT, "pread64");
    switch_file = getenv("READ_LATENCY_SWITCH");
}

ssize_t pread64(int file, void *bytes, size_t count, off64_t offset) {
    if (switch_file != NULL && access(switch_file, F_OK) == 0) {
        struct timespec left = {.tv_sec = DELAY_MS / 1000, .tv_nsec = DELAY_MS % 1000 * 1000000L};
        while (nanosleep(&left, &left) < 0 && errno == EINTR) {
        }
    }
    return real_pread(file, bytes, count, offset);
}
