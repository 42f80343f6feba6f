#include "UnusedLibraries.h"

#include <dirent.h>
#include <errno.h>
#include <link.h>
#include <poll.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

/// The address range of a library, from its first page to the end of its last.
struct span {
    uintptr_t begin;
    uintptr_t end;
};

/// Maximum number of libraries to unmap. The program has about forty.
#define SPANS_MAX 256

struct spans {
    struct span items[SPANS_MAX];
    size_t count;
};

static bool contains(struct span span, uintptr_t address) { return span.begin <= address && address < span.end; }

/// Whether we call functions of this library. The library's name does not show that, because a sanitizer or another allocator can
/// replace functions of libc.
static bool is_used(struct span span) {
    const uintptr_t used[] = {
        (uintptr_t)&calloc,   (uintptr_t)&free,   (uintptr_t)&memcpy,  (uintptr_t)&memset, (uintptr_t)&strrchr,
        (uintptr_t)&snprintf, (uintptr_t)&sscanf, (uintptr_t)&opendir, (uintptr_t)&read,   (uintptr_t)&poll,
        (uintptr_t)&waitpid,  (uintptr_t)&mmap,   (uintptr_t)&vfork,   (uintptr_t)&__errno_location,
        (uintptr_t)&clock_gettime,
        // The dynamic linker and the vDSO.
        getauxval(AT_BASE),   getauxval(AT_SYSINFO_EHDR),
    };
    for (size_t index = 0; index < sizeof used / sizeof *used; index++)
        if (contains(span, used[index])) return true;
    return false;
}

static int note_library(struct dl_phdr_info *library, size_t size, void *context) {
    (void)size;
    struct spans *spans = context;
    // The program itself has an empty name.
    if (library->dlpi_name == NULL || library->dlpi_name[0] == '\0' || spans->count == SPANS_MAX) return 0;
    const uintptr_t page = (uintptr_t)sysconf(_SC_PAGESIZE);
    struct span span = {.begin = UINTPTR_MAX, .end = 0};
    for (size_t index = 0; index < library->dlpi_phnum; index++) {
        const ElfW(Phdr) *part = &library->dlpi_phdr[index];
        if (part->p_type != PT_LOAD) continue;
        uintptr_t begin = (library->dlpi_addr + part->p_vaddr) & ~(page - 1);
        uintptr_t end = (library->dlpi_addr + part->p_vaddr + part->p_memsz + page - 1) & ~(page - 1);
        if (begin < span.begin) span.begin = begin;
        if (end > span.end) span.end = end;
    }
    if (span.begin < span.end && !is_used(span)) spans->items[spans->count++] = span;
    return 0;
}

/// A library may have started a thread when it was loaded, and that thread still runs its code.
static bool has_one_thread(void) {
    struct stat status;
    // The link count is two plus the number of threads.
    return stat("/proc/self/task", &status) == 0 && status.st_nlink == 3;
}

void unmap_unused_libraries(void) {
    // A set-user-id program ignores LD_BIND_NOW, so some functions may not be bound yet.
    if (getauxval(AT_SECURE) != 0 || !has_one_thread()) return;
    static struct spans spans;
    dl_iterate_phdr(note_library, &spans);
    // If unmapping fails, forks are only slower.
    for (size_t index = 0; index < spans.count; index++)
        munmap((void *)spans.items[index].begin, spans.items[index].end - spans.items[index].begin);
}
