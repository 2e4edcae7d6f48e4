// Replaces the file `state` on request. For each character of its input it answers with one line:
// `t` saves from a new thread, `c` from a child process, `a` adds ten bytes to `journal` and tells the
// result and `errno`, `r` and `s` tell the same for reading and syncing it, and anything else only answers.
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/uio.h>
#include <unistd.h>

static void *save(void *argument) {
    long version = (long)argument;
    char name[32];
    snprintf(name, sizeof name, "state.%ld.tmp", version);
    unlink(name);
    int file = open(name, O_WRONLY | O_CREAT, 0600);
    dprintf(file, "%ld", version);
    fsync(file);
    close(file);
    // This fails, because the directory does not exist.
    rename(name, "backup/state");
    rename(name, "state");
    dprintf(2, "12:00:0%ld INFO saved version %ld\n", version, version);
    dprintf(1, "saved\n");
    return NULL;
}

static void append(void) {
    static int file;
    if (!file) file = open("journal", O_WRONLY | O_CREAT, 0600);
    struct iovec parts[] = {{"0123", 4}, {"456789", 6}};
    errno = 0;
    int count = writev(file, parts, 2);
    dprintf(1, "%d %d\n", count, errno);
}

static void read_or_sync(char request) {
    int file = open("journal", O_RDONLY);
    errno = 0;
    int result = request == 'r' ? read(file, &request, 1) : fsync(file);
    dprintf(1, "%d %d\n", result, errno);
    close(file);
}

int main(void) {
    pthread_t thread;
    long version = 0;
    for (char request; read(0, &request, 1) == 1;) {
        if (request == 't') pthread_create(&thread, NULL, save, (void *)++version);
        else if (request == 'a') append();
        else if (request == 'r' || request == 's') read_or_sync(request);
        else if (request != 'c') dprintf(1, "alive\n");
        else if (++version, fork() == 0) save((void *)version), _exit(0);
    }
}
