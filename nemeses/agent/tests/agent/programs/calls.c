// For each line of input, prints the times that system calls return, in nanoseconds. The argument chooses them.
#define _GNU_SOURCE
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <sys/timex.h>
#include <time.h>
#include <unistd.h>

static long ns(struct timespec time) { return time.tv_sec * 1000000000 + time.tv_nsec; }
static long us(struct timeval time) { return time.tv_sec * 1000000000 + time.tv_usec * 1000; }
static long now(clockid_t clock) { struct timespec time; clock_gettime(clock, &time); return ns(time); }

// The wall clock, read in each way that bypasses the vDSO.
static void readings(void) {
    struct timespec exact;
    struct timeval day;
    struct timex state = {0};
    syscall(SYS_clock_gettime, CLOCK_REALTIME, &exact);
    syscall(SYS_gettimeofday, &day, NULL);
    adjtimex(&state);
    long kept = state.time.tv_sec * 1000000000 + state.time.tv_usec * (state.status & STA_NANO ? 1 : 1000);

    int pair[2], on = 1;
    char control[64];
    struct msghdr message = {.msg_control = control, .msg_controllen = sizeof control};
    socketpair(AF_UNIX, SOCK_DGRAM, 0, pair);
    setsockopt(pair[1], SOL_SOCKET, SO_TIMESTAMPNS, &on, sizeof on);
    send(pair[0], "", 0, 0);
    recvmsg(pair[1], &message, 0);
    long arrival = ns(*(struct timespec *)CMSG_DATA(CMSG_FIRSTHDR(&message)));
    printf("%ld %ld %ld %ld\n", ns(exact), us(day), kept, arrival);
}

// Writes one more file, and gives another the present time. Prints the present time, the time of the latter, and
// those of all written files.
static void files(int count) {
    char name[16];
    sprintf(name, "%d", count);
    close(creat(name, 0644));
    struct timespec given[2];
    clock_gettime(CLOCK_REALTIME, &given[0]);
    given[1] = given[0];
    close(creat("given", 0644));
    utimensat(AT_FDCWD, "given", given, 0);
    struct stat old;
    stat("given", &old);
    printf("%ld %ld", ns(given[0]), ns(old.st_mtim));
    for (int index = 0; index <= count; index++) {
        struct statx new;
        sprintf(name, "%d", index);
        stat(name, &old);
        statx(AT_FDCWD, name, 0, STATX_MTIME, &new);
        long time = new.stx_mtime.tv_sec * 1000000000 + new.stx_mtime.tv_nsec;
        printf(" %ld", time == ns(old.st_mtim) && time == ns(old.st_ctim) ? time : -1);
    }
    puts("");
}

static void ignore(int number) { (void)number; }

// Begins waits and timers of 100 s, and ends each early. Prints what is left of each, and the time that all took.
static void remainders(void) {
    long start = now(CLOCK_MONOTONIC);
    struct timespec polled = {100, 0}, selected = {100, 0}, slept = {100, 0};
    struct itimerspec timer = {.it_value = {100, 0}};
    struct itimerval tick = {{0, 20000}, {0, 20000}}, interval = {.it_value = {100, 0}}, off = {0};
    sigaction(SIGALRM, &(struct sigaction){.sa_handler = ignore}, NULL);
    setitimer(ITIMER_REAL, &tick, NULL);
    syscall(SYS_ppoll, NULL, 0, &polled, NULL, 0);
    syscall(SYS_pselect6, 0, NULL, NULL, NULL, &selected, NULL);
    nanosleep(&slept, &slept);
    setitimer(ITIMER_REAL, &interval, NULL);
    int descriptor = timerfd_create(CLOCK_MONOTONIC, 0);
    timerfd_settime(descriptor, 0, &timer, NULL);
    usleep(1000);
    timerfd_gettime(descriptor, &timer);
    setitimer(ITIMER_REAL, &off, &interval);
    printf("%ld %ld %ld %ld %ld %ld\n", now(CLOCK_MONOTONIC) - start, ns(polled), ns(selected), ns(slept),
           ns(timer.it_value), us(interval.it_value));
}

int main(int argc, char **argv) {
    for (int count = 0; argc == 2 && getchar() != EOF; count++) {
        if (!strcmp(argv[1], "readings")) readings();
        if (!strcmp(argv[1], "files")) files(count);
        if (!strcmp(argv[1], "remainders")) remainders();
        fflush(stdout);
    }
}
