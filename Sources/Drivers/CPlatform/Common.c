// The code that is the same on Linux and macOS.
#include "Private.h"

#include <dirent.h>
#include <errno.h>
#include <locale.h>
#include <netdb.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#if __has_include(<xlocale.h>)
#include <xlocale.h>
#endif

const int gaia_stream_socket = SOCK_STREAM, gaia_no_address = EAI_NODATA, gaia_character_mask = LC_CTYPE_MASK;

struct start {
    char name[16];
    void (*body)(void *);
    void *argument;
};

static void *run(void *raw) {
    struct start start = *(struct start *)raw;
    free(raw);
    gaia_name_this_thread(start.name);
    start.body(start.argument);
    return NULL;
}

int gaia_thread_start(
    const char *name, size_t stack_bytes, void (*body)(void *), void *argument, uintptr_t *thread) {
    struct start *start = malloc(sizeof(*start));
    if (start == NULL) return ENOMEM;
    *start = (struct start){.body = body, .argument = argument};
    strncpy(start->name, name, sizeof(start->name) - 1);
    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    if (stack_bytes == 0) stack_bytes = gaia_default_stack_bytes;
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
        code = pthread_create(&made, &attributes, run, start);
        if (code == 0 && thread != NULL) *thread = (uintptr_t)made;
        pthread_sigmask(SIG_SETMASK, &before, NULL);
    }
    pthread_attr_destroy(&attributes);
    if (code != 0) free(start);
    return code;
}

void gaia_thread_join(uintptr_t thread) { pthread_join((pthread_t)thread, NULL); }

void gaia_thread_detach(uintptr_t thread) { pthread_detach((pthread_t)thread); }

static double count_descriptors(void) {
    DIR *directory = opendir(gaia_descriptor_directory);
    if (directory == NULL) return -1;
    // Do not count `.`, `..` and the descriptor of this directory.
    double count = -1;
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) count += entry->d_name[0] != '.';
    closedir(directory);
    return count;
}

struct gaia_usage gaia_process_usage(void) {
    struct gaia_usage usage = {-1, -1, -1, -1, -1, -1, -1};
    struct rusage used;
    if (getrusage(RUSAGE_SELF, &used) == 0) {
        usage.cpu_seconds =
            (double)(used.ru_utime.tv_sec + used.ru_stime.tv_sec) + (double)(used.ru_utime.tv_usec + used.ru_stime.tv_usec) / 1e6;
    }
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) == 0) usage.descriptors_max = (double)limit.rlim_cur;
    usage.descriptors = count_descriptors();
    gaia_add_kernel_usage(&usage);
    return usage;
}
