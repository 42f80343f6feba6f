#include "Threads.h"

#include <errno.h>
#include <sched.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct start {
    char name[16];
    void (*body)(void *);
    void *argument;
};

static void *run(void *raw) {
    struct start start = *(struct start *)raw;
    free(raw);
    pthread_setname_np(pthread_self(), start.name);
    start.body(start.argument);
    return NULL;
}

int gaia_thread_start(
    const char *name, size_t stack_bytes, void (*body)(void *), void *argument, pthread_t *thread) {
    struct start *start = malloc(sizeof(*start));
    if (start == NULL) return ENOMEM;
    *start = (struct start){.body = body, .argument = argument};
    strncpy(start->name, name, sizeof(start->name) - 1);
    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    int code = stack_bytes > 0 ? pthread_attr_setstacksize(&attributes, stack_bytes) : 0;
    if (code == 0 && thread == NULL) code = pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
    if (code == 0) {
        // A thread inherits the signal mask of its creator. So no signal can arrive before it is blocked.
        sigset_t blocked, before;
        sigfillset(&blocked);
        sigdelset(&blocked, SIGPROF);
        // A crash raises one of these in the thread itself. If it were blocked, the process would die without a backtrace.
        static const int crashes[] = {SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP};
        for (size_t index = 0; index < sizeof(crashes) / sizeof(*crashes); index++) sigdelset(&blocked, crashes[index]);
        pthread_sigmask(SIG_SETMASK, &blocked, &before);
        pthread_t made;
        code = pthread_create(thread == NULL ? &made : thread, &attributes, run, start);
        pthread_sigmask(SIG_SETMASK, &before, NULL);
    }
    pthread_attr_destroy(&attributes);
    if (code != 0) free(start);
    return code;
}

int gaia_usable_cores(void) {
    cpu_set_t cores;
    // The call fails on a machine with more cores than the set has room for.
    return sched_getaffinity(0, sizeof(cores), &cores) == 0 ? CPU_COUNT(&cores) : (int)sysconf(_SC_NPROCESSORS_ONLN);
}
