// A preloaded library that makes a process's disk slow, and records what has reached it.
//
// Every sync takes one more millisecond for each byte in the file that SYNC_DELAY_FILE names. Afterwards, the file
// SYNC_LOG_FILE gets a line with the inode, and the size that it had when the sync began.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

static int delayed(const char *function, int descriptor) {
    int (*original)(int) = dlsym(RTLD_NEXT, function);
    const char *delay_path = getenv("SYNC_DELAY_FILE"), *log_path = getenv("SYNC_LOG_FILE");
    struct stat delay, file;
    if (!delay_path || !log_path || stat(delay_path, &delay) != 0 || fstat(descriptor, &file) != 0) {
        return original(descriptor);
    }
    usleep(delay.st_size * 1000);
    if (original(descriptor) != 0) {
        return -1;
    }
    int log = open(log_path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0644);
    if (log >= 0) {
        dprintf(log, "%ju %jd\n", (uintmax_t)file.st_ino, (intmax_t)file.st_size);
        close(log);
    }
    return 0;
}

int fsync(int descriptor) { return delayed("fsync", descriptor); }

int fdatasync(int descriptor) { return delayed("fdatasync", descriptor); }
