// What a client or a worker needs from the system, where Linux and macOS differ. This header is the same for both.
//
// Linux.c and Darwin.c have what each system does in its own way. Swift code gets all of this with `import PortableC`.
#ifndef GAIA_PLATFORM_H
#define GAIA_PLATFORM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

// MARK: Threads

/// Starts a thread that calls `body` with `argument`.
///
/// The thread blocks all signals, since other threads handle them, except those of a crash and of the profiler. It keeps 15 bytes
/// of the name, which ps and top show. A stack of 0 bytes means the default size, which is usually 8 MiB.
///
/// If `thread` is given, join or detach the thread; otherwise it is detached. Returns 0, or an errno.
int gaia_thread_start(
    const char *_Nonnull name, size_t stack_bytes, void (*_Nonnull body)(void *_Nonnull), void *_Nonnull argument,
    uintptr_t *_Nullable thread);

void gaia_thread_join(uintptr_t thread);
void gaia_thread_detach(uintptr_t thread);

/// The number of cores on which this process can run.
int gaia_usable_cores(void);

// MARK: Waiting for descriptors

static const uint32_t gaia_event_read = 1, gaia_event_write = 2, gaia_event_failure = 4;

/// The most events that one wait returns. The next wait returns the rest.
#define GAIA_EVENTS_MAX 256

struct gaia_event {
    uint64_t token;
    uint32_t events;
};

/// Returns a descriptor of epoll or kqueue, or -1 with errno.
int gaia_poller_open(void);

/// Watches `target` for these events and no others. A wrong `is_watched` only costs a system call. Returns false with errno.
bool gaia_poller_watch(int poller, int target, uint32_t events, uint64_t token, bool is_watched);

/// Stops watching `target`. Returns false with errno.
bool gaia_poller_forget(int poller, int target);

/// Fills `ready`, which has room for GAIA_EVENTS_MAX, with one entry for each descriptor. Returns their number, or -1 with errno.
/// A negative time means no limit.
int gaia_poller_wait(int poller, struct gaia_event *_Nonnull ready, int milliseconds);

/// An eventfd, which is both ends, or a pipe. Neither end blocks.
struct gaia_wakeup {
    int reading, writing;
};

/// Returns false with errno.
bool gaia_wakeup_open(struct gaia_wakeup *_Nonnull wakeup);
void gaia_wakeup_signal(struct gaia_wakeup wakeup);
/// Returns the number of signals since the last call.
long gaia_wakeup_take(struct gaia_wakeup wakeup);
void gaia_wakeup_close(struct gaia_wakeup wakeup);

// MARK: The network

/// Like `socket`, but child processes do not inherit it.
int gaia_socket(int family, int type, int protocol);

/// SOCK_STREAM and EAI_NODATA. In Swift, the first has another type on each system, and Linux lacks the second.
extern const int gaia_stream_socket, gaia_no_address;

/// The file with the certificates that the system trusts.
extern const char *_Nonnull const gaia_authority_file;

// MARK: This process

/// The arguments of `newlocale` for text in UTF-8.
extern const int gaia_character_mask;
extern const char *_Nonnull const gaia_utf8_locale;

/// Each member is negative if the kernel does not tell it.
struct gaia_usage {
    double cpu_seconds, resident_bytes, virtual_bytes, threads, descriptors, descriptors_max;
    /// In seconds since 1970.
    double started;
};

struct gaia_usage gaia_process_usage(void);

#endif
