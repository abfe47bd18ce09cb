/* Replaces the C library's functions for the wall clock. A test cannot set the kernel's, which all containers share. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>

static time_t seconds_ahead(void)
{
    struct stat file;
    int caller_errno = errno;
    time_t seconds = stat("/dev/shm/seconds-ahead", &file) == 0 ? file.st_size : 0;

    errno = caller_errno;
    return seconds;
}

int clock_gettime(clockid_t id, struct timespec *moment)
{
    static int (*original)(clockid_t, struct timespec *);

    if (!original)
        original = dlsym(RTLD_NEXT, "clock_gettime");
    if (original(id, moment) != 0)
        return -1;
    if (id == CLOCK_REALTIME)
        moment->tv_sec += seconds_ahead();
    return 0;
}

int gettimeofday(struct timeval *restrict moment, void *restrict unused)
{
    struct timespec exact;
    int status = clock_gettime(CLOCK_REALTIME, &exact);

    TIMESPEC_TO_TIMEVAL(moment, &exact);
    return status;
}

time_t time(time_t *copy)
{
    struct timeval moment;

    gettimeofday(&moment, NULL);
    return copy ? (*copy = moment.tv_sec) : moment.tv_sec;
}
