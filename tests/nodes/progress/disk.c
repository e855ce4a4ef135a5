// A preloaded library that delays fsync and fdatasync while the file $SYNC_DELAY_FILE exists. The file holds the
// delay in milliseconds. A delayed call creates $SYNC_DELAYED_FILE, as evidence that the fault had an effect.
// If $SYNC_DELAY_PATH is set, only the files whose path contains it are affected.

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long delay_ms(void) {
    int file = open(getenv("SYNC_DELAY_FILE"), O_RDONLY | O_CLOEXEC);
    if (file < 0) {
        return 0;
    }
    char text[20] = {0};
    ssize_t length = read(file, text, sizeof text - 1);
    close(file);
    return length > 0 ? atol(text) : 0;
}

static int is_affected(int file) {
    const char *part = getenv("SYNC_DELAY_PATH");
    char link[32];
    char path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return part == NULL || (readlink(link, path, sizeof path - 1) > 0 && strstr(path, part) != NULL);
}

static void delay(int file) {
    long ms = delay_ms();
    if (ms == 0 || !is_affected(file)) {
        return;
    }
    close(open(getenv("SYNC_DELAYED_FILE"), O_WRONLY | O_CREAT | O_CLOEXEC, 0600));
    struct timespec left = {.tv_sec = ms / 1000, .tv_nsec = ms % 1000 * 1000000};
    while (nanosleep(&left, &left) < 0 && errno == EINTR) {
    }
}

int fsync(int file) {
    delay(file);
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    delay(file);
    return syscall(SYS_fdatasync, file);
}
