#include "Private.h"

#ifdef __linux__
#include <errno.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

const size_t gaia_default_stack_bytes = 0;
// This is Debian's path.
const char *const gaia_authority_file = "/etc/ssl/certs/ca-certificates.crt";
const char *const gaia_utf8_locale = "C.UTF-8";
const char *const gaia_descriptor_directory = "/proc/self/fd";

void gaia_name_this_thread(const char *name) { pthread_setname_np(pthread_self(), name); }

int gaia_usable_cores(void) {
    cpu_set_t cores;
    // The call fails on a machine with more cores than the set has room for.
    return sched_getaffinity(0, sizeof(cores), &cores) == 0 ? CPU_COUNT(&cores) : (int)sysconf(_SC_NPROCESSORS_ONLN);
}

int gaia_poller_open(void) { return epoll_create1(EPOLL_CLOEXEC); }

bool gaia_poller_watch(int poller, int target, uint32_t events, uint64_t token, bool is_watched) {
    struct epoll_event event = {
        .events = (events & gaia_event_read ? EPOLLIN : 0) | (events & gaia_event_write ? EPOLLOUT : 0), .data.u64 = token};
    if (epoll_ctl(poller, is_watched ? EPOLL_CTL_MOD : EPOLL_CTL_ADD, target, &event) == 0) return true;
    // A library may have closed it and opened another with the same number.
    if (errno != ENOENT && errno != EEXIST) return false;
    return epoll_ctl(poller, errno == ENOENT ? EPOLL_CTL_ADD : EPOLL_CTL_MOD, target, &event) == 0;
}

bool gaia_poller_forget(int poller, int target) { return epoll_ctl(poller, EPOLL_CTL_DEL, target, NULL) == 0; }

int gaia_poller_wait(int poller, struct gaia_event *ready, int milliseconds) {
    struct epoll_event found[GAIA_EVENTS_MAX];
    int count = epoll_wait(poller, found, GAIA_EVENTS_MAX, milliseconds);
    for (int index = 0; index < count; index++) {
        uint32_t events = found[index].events;
        ready[index].token = found[index].data.u64;
        ready[index].events = (events & EPOLLIN ? gaia_event_read : 0) | (events & EPOLLOUT ? gaia_event_write : 0) |
                              (events & (EPOLLERR | EPOLLHUP) ? gaia_event_failure : 0);
    }
    return count;
}

bool gaia_wakeup_open(struct gaia_wakeup *wakeup) {
    wakeup->reading = wakeup->writing = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return wakeup->reading >= 0;
}

// It fails only when the counter is full, and then the thread wakes anyway.
void gaia_wakeup_signal(struct gaia_wakeup wakeup) { eventfd_write(wakeup.writing, 1); }

long gaia_wakeup_take(struct gaia_wakeup wakeup) {
    eventfd_t count;
    // It fails only when there was no signal.
    return eventfd_read(wakeup.reading, &count) == 0 ? (long)count : 0;
}

void gaia_wakeup_close(struct gaia_wakeup wakeup) { close(wakeup.reading); }

int gaia_socket(int family, int type, int protocol) { return socket(family, type | SOCK_CLOEXEC, protocol); }

static double seconds_of(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return (double)time.tv_sec + (double)time.tv_nsec / 1e9;
}

/// Reads a short file as a string, which is empty after an error.
static void read_text(const char *path, char *text, size_t room) {
    FILE *file = fopen(path, "re");
    text[file == NULL ? 0 : fread(text, 1, room - 1, file)] = 0;
    if (file != NULL) fclose(file);
}

void gaia_add_kernel_usage(struct gaia_usage *usage) {
    char text[1024];
    unsigned long long pages, threads, ticks, bytes;
    read_text("/proc/self/statm", text, sizeof(text));
    if (sscanf(text, "%*s %llu", &pages) == 1) usage->resident_bytes = (double)pages * (double)sysconf(_SC_PAGESIZE);
    read_text("/proc/self/stat", text, sizeof(text));
    // Field 2 is the command's name, which can contain spaces. We need the fields 20, 22 and 23 of proc(5).
    const char *field = strrchr(text, ')');
    for (int number = 2; number < 20 && field != NULL; number++) field = strchr(field + 1, ' ');
    if (field == NULL || sscanf(field, "%llu %*s %llu %llu", &threads, &ticks, &bytes) != 3) return;
    usage->threads = (double)threads;
    usage->virtual_bytes = (double)bytes;
    double age = seconds_of(CLOCK_BOOTTIME) - (double)ticks / (double)sysconf(_SC_CLK_TCK);
    usage->started = seconds_of(CLOCK_REALTIME) - age;
}
#endif
