// Shifts PostgreSQL's clock by OFFSET seconds, which is defined at compile time.
//
// libfaketime reports the real time to a signal handler that interrupts a wait. PostgreSQL checks
// its timeouts in such a handler, so any alarm would end a session that is inside a transaction.
#include <sys/time.h>
#include <time.h>

int gettimeofday(struct timeval *now, void *zone) {
    struct timespec real;
    clock_gettime(CLOCK_REALTIME, &real);
    now->tv_sec = real.tv_sec + OFFSET;
    now->tv_usec = real.tv_nsec / 1000;
    return 0;
}
