// For each input line, prints the wall clock in nanoseconds from each C library function. With
// `spin=N`, N threads and a 1 kHz signal handler read the clock continuously. With `calls=N`, N
// threads make system calls continuously, and the program ends after a minute. With `fork`, a child
// prints.
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static void *spin(void *unused) {
    struct timespec spec;
    struct timeval val;
    (void)unused;
    for (;;) {
        clock_gettime(CLOCK_REALTIME, &spec);
        gettimeofday(&val, NULL);
        time(NULL);
    }
}

static void interrupted(int unused) {
    struct timespec spec;
    (void)unused;
    clock_gettime(CLOCK_REALTIME, &spec);
}

static void *call(void *unused) {
    (void)unused;
    for (;;)
        getppid();
}

static void start_threads(int threads, void *(*work)(void *)) {
    for (; threads > 0; threads--) {
        pthread_t thread;
        if (pthread_create(&thread, NULL, work, NULL) != 0)
            exit(1);
    }
}

static void spin_threads(int threads) {
    struct sigaction action = {.sa_handler = interrupted, .sa_flags = SA_RESTART};
    struct itimerval often = {{0, 1000}, {0, 1000}};
    sigaction(SIGALRM, &action, NULL);
    setitimer(ITIMER_REAL, &often, NULL);
    start_threads(threads, spin);
}

static void print_time(void) {
    struct timespec fine, coarse;
    struct timeval val;
    clock_gettime(CLOCK_REALTIME, &fine);
    gettimeofday(&val, NULL);
    clock_gettime(CLOCK_REALTIME_COARSE, &coarse);
    printf("%lld %lld %lld %lld\n", fine.tv_sec * 1000000000LL + fine.tv_nsec,
           val.tv_sec * 1000000000LL + val.tv_usec * 1000LL,
           coarse.tv_sec * 1000000000LL + coarse.tv_nsec, time(NULL) * 1000000000LL);
    fflush(stdout);
}

int main(int argc, char **argv) {
    const char *mode = argc > 1 ? argv[1] : "";
    if (strncmp(mode, "spin=", 5) == 0)
        spin_threads(atoi(mode + 5));
    if (strncmp(mode, "calls=", 6) == 0) {
        alarm(60);
        start_threads(atoi(mode + 6), call);
    }
    for (int c; (c = getchar()) != EOF;) {
        if (c != '\n')
            continue;
        if (strcmp(mode, "fork") != 0) {
            print_time();
        } else if (fork() == 0) {
            print_time();
            _exit(0);
        } else {
            wait(NULL);
        }
    }
    return 0;
}
