// Waits for 50 ms in one way after another, and prints its monotonic clock before and after each, in ns.
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/select.h>
#include <time.h>
#include <unistd.h>

static const long long WAIT_NS = 50000000, SECOND_NS = 1000000000;

static long long now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * SECOND_NS + time.tv_nsec;
}

int main(void) {
    pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    pthread_condattr_t attributes;
    pthread_cond_t condition;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_cond_init(&condition, &attributes);
    pthread_mutex_lock(&mutex);
    for (int round = 0;; round++) {
        long long before = now(), end = before + WAIT_NS;
        struct timespec deadline = {end / SECOND_NS, end % SECOND_NS};
        struct timeval length = {0, WAIT_NS / 1000};
        switch (round % 5) {
        case 0: usleep(WAIT_NS / 1000); break;
        case 1: clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &deadline, NULL); break;
        case 2: while (pthread_cond_timedwait(&condition, &mutex, &deadline) == 0) {} break;
        case 3: poll(NULL, 0, WAIT_NS / 1000000); break;
        case 4: select(0, NULL, NULL, NULL, &length); break;
        }
        printf("%lld %lld\n", before, now());
        fflush(stdout);
    }
}
