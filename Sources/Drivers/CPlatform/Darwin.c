#include "Private.h"

#ifdef __APPLE__
#include <errno.h>
#include <fcntl.h>
#include <libproc.h>
#include <pthread.h>
#include <sys/event.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

// The default is only 512 KiB. Handlers run on these threads, and must have as much room as on Linux.
const size_t gaia_default_stack_bytes = 8 << 20;
const char *const gaia_authority_file = "/etc/ssl/cert.pem";
const char *const gaia_utf8_locale = "en_US.UTF-8";
const char *const gaia_descriptor_directory = "/dev/fd";

void gaia_name_this_thread(const char *name) { pthread_setname_np(name); }

int gaia_usable_cores(void) { return (int)sysconf(_SC_NPROCESSORS_ONLN); }

// A child process does not inherit a kqueue.
int gaia_poller_open(void) { return kqueue(); }

/// Adds or deletes one filter. It is no error to delete a filter that is not there.
static bool set_filter(int poller, int target, int16_t filter, bool is_wanted, uint64_t token) {
    struct kevent change;
    EV_SET(&change, (uintptr_t)target, filter, is_wanted ? EV_ADD : EV_DELETE, 0, 0, (void *)(uintptr_t)token);
    return kevent(poller, &change, 1, NULL, 0, NULL) == 0 || (!is_wanted && errno == ENOENT);
}

bool gaia_poller_watch(int poller, int target, uint32_t events, uint64_t token, bool is_watched) {
    // EV_ADD also changes a filter that exists.
    (void)is_watched;
    return set_filter(poller, target, EVFILT_READ, events & gaia_event_read, token) &&
           set_filter(poller, target, EVFILT_WRITE, events & gaia_event_write, token);
}

bool gaia_poller_forget(int poller, int target) { return gaia_poller_watch(poller, target, 0, 0, true); }

int gaia_poller_wait(int poller, struct gaia_event *ready, int milliseconds) {
    struct kevent found[GAIA_EVENTS_MAX];
    struct timespec limit = {.tv_sec = milliseconds / 1000, .tv_nsec = milliseconds % 1000 * 1000000L};
    int filters = kevent(poller, NULL, 0, found, GAIA_EVENTS_MAX, milliseconds < 0 ? NULL : &limit);
    if (filters < 0) return -1;
    int count = 0;
    for (int index = 0; index < filters; index++) {
        const struct kevent *event = &found[index];
        // kqueue reports reading and writing separately, and the caller expects each descriptor once.
        uint64_t token = (uintptr_t)event->udata;
        int place = 0;
        while (place < count && ready[place].token != token) place++;
        if (place == count) ready[count++] = (struct gaia_event){.token = token};
        ready[place].events |= event->filter == EVFILT_READ ? gaia_event_read : gaia_event_write;
        // EV_EOF alone is an orderly end, and data can still be unread. After a failure, fflags has the errno.
        if ((event->flags & EV_ERROR) || ((event->flags & EV_EOF) && event->fflags != 0)) ready[place].events |= gaia_event_failure;
    }
    return count;
}

// The flags cannot be refused for a descriptor that was just opened.
bool gaia_wakeup_open(struct gaia_wakeup *wakeup) {
    int ends[2];
    if (pipe(ends) != 0) return false;
    for (int index = 0; index < 2; index++) {
        fcntl(ends[index], F_SETFD, FD_CLOEXEC);
        fcntl(ends[index], F_SETFL, O_NONBLOCK);
    }
    *wakeup = (struct gaia_wakeup){.reading = ends[0], .writing = ends[1]};
    return true;
}

// It fails only when the pipe is full, and then the thread wakes anyway.
void gaia_wakeup_signal(struct gaia_wakeup wakeup) { (void)write(wakeup.writing, "", 1); }

long gaia_wakeup_take(struct gaia_wakeup wakeup) {
    char bytes[256];
    long signals = 0;
    ssize_t count;
    do {
        count = read(wakeup.reading, bytes, sizeof(bytes));
        if (count > 0) signals += count;
    } while (count == (ssize_t)sizeof(bytes));
    return signals;
}

void gaia_wakeup_close(struct gaia_wakeup wakeup) {
    close(wakeup.reading);
    close(wakeup.writing);
}

int gaia_socket(int family, int type, int protocol) {
    int descriptor = socket(family, type, protocol), yes = 1;
    if (descriptor < 0) return -1;
    fcntl(descriptor, F_SETFD, FD_CLOEXEC);
    // macOS sends SIGPIPE to the whole process, so it does not help that the writing thread blocks it.
    setsockopt(descriptor, SOL_SOCKET, SO_NOSIGPIPE, &yes, sizeof(yes));
    return descriptor;
}

void gaia_add_kernel_usage(struct gaia_usage *usage) {
    struct proc_taskallinfo all;
    if (proc_pidinfo(getpid(), PROC_PIDTASKALLINFO, 0, &all, sizeof(all)) != (int)sizeof(all)) return;
    usage->resident_bytes = (double)all.ptinfo.pti_resident_size;
    usage->virtual_bytes = (double)all.ptinfo.pti_virtual_size;
    usage->threads = all.ptinfo.pti_threadnum;
    usage->started = (double)all.pbsd.pbi_start_tvsec + (double)all.pbsd.pbi_start_tvusec / 1e6;
}
#endif
