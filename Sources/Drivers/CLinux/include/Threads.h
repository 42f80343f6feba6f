// Starts threads that no signal interrupts, and includes what they wait with. Swift's Glibc module lacks epoll and eventfd.
#ifndef GAIA_THREADS_H
#define GAIA_THREADS_H

#include <pthread.h>
#include <stddef.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>

/// Starts a thread that calls `body` with `argument`.
///
/// The thread blocks all signals, since other threads handle them, except those of a crash and of the profiler. Linux keeps 15 bytes
/// of the name, which ps and top show. A stack of 0 bytes means the system's default size.
///
/// If `thread` is given, join or detach the thread; otherwise it is detached. Returns 0, or an errno.
int gaia_thread_start(
    const char *_Nonnull name, size_t stack_bytes, void (*_Nonnull body)(void *_Nonnull), void *_Nonnull argument,
    pthread_t *_Nullable thread);

/// The number of cores on which this process can run.
int gaia_usable_cores(void);

#endif
